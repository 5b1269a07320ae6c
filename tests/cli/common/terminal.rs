//! Runs a command on a pseudo-terminal created by script(1).

use std::io::{Read, Write};
use std::process::{ChildStdin, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use super::{KillOnDrop, TestEnv, text, until};

pub struct Terminal {
    /// Killing script(1) closes the terminal, which terminates the command.
    child: KillOnDrop,
    keys: ChildStdin,
    output: Arc<Mutex<Vec<u8>>>,
    /// The offset in the output up to which `wait` has matched.
    matched: usize,
}

impl Terminal {
    pub fn new(env: &TestEnv, command: &str) -> Self {
        // Reset SIGHUP to its default action. Under nohup(1) it is ignored, so the command would not notice
        // that its terminal was closed.
        let mut script = env.external("env");
        script.args(["--default-signal=HUP", "script", "-qec", command, "/dev/null"]).env("TERM", "xterm");
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let keys = child.stdin.take().unwrap();
        let mut screen = child.stdout.take().unwrap();

        let output = Arc::<Mutex<Vec<u8>>>::default();
        let all = Arc::clone(&output);
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = screen.read(&mut buffer) {
                all.lock().unwrap().extend_from_slice(&buffer[..count]);
            }
        });

        Self { child: KillOnDrop(child), keys, output, matched: 0 }
    }

    pub fn output(&self) -> String {
        text(&self.output.lock().unwrap())
    }

    /// Waits until `expected` appears in the output after the previous match.
    #[track_caller]
    pub fn wait(&mut self, expected: &str) {
        until(&format!("`{expected}` on the terminal"), || {
            let output = self.output();
            let found = output.get(self.matched..).and_then(|new| new.find(expected));
            self.matched += found.map_or(0, |at| at + expected.len());
            found.is_some()
        });
    }

    pub fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    pub fn wait_for_exit(&mut self) {
        super::wait_for_exit(&mut self.child.0);
    }
}
