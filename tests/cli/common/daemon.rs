//! A daemon that runs in the foreground, so that a test can observe its exit status.

use std::fs::File;
use std::process::{Child, Command, ExitStatus};

use uo2cb_node::mountpoint;
use uo2cb_test_support::poll::until;

use super::TestEnv;
use super::processes::start_in_new_session;

pub struct Daemon {
    pub env: TestEnv,
    pub child: Child,
}

impl Daemon {
    /// Redirects the daemon's stderr to the file `err`.
    pub fn spawn(env: TestEnv, options: &str, configure: impl FnOnce(&mut Command)) -> Self {
        let mut command = env.command(&format!("mount config --foreground {options}"));
        configure(command.stderr(File::create(env.path("err")).unwrap()));
        start_in_new_session(&mut command);
        let child = command.spawn().unwrap();
        Self { env, child }
    }

    #[track_caller]
    pub fn wait_until_ready(&mut self) {
        until("mounted", || {
            assert_eq!(self.child.try_wait().unwrap(), None, "{}", self.stderr());
            mountpoint::ours(&self.env.mount) && self.env.socket().is_some()
        });
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// Returns the daemon's stderr. After a self-fence, its last line may be missing from the log file,
    /// because the daemon waits only briefly for the log.
    pub fn stderr(&self) -> String {
        self.env.read("err")
    }

    pub fn log(&self) -> String {
        self.env.read("log")
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        super::wait_for_exit(&mut self.child)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            self.env.run("umount config");
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}
