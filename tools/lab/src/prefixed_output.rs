//! Merges the output of commands that run on several nodes, and prefixes each line with the node's name.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::thread;

use uo2cb_sys::error::CommandError;

/// The exit status if `lab run` itself fails, as with env(1).
const WRAPPER_FAILED: i32 = 125;

/// Forwards the output of one command per node until all commands have exited. Returns the first nonzero exit
/// status, or 0.
pub fn wait_for_all(children: Vec<(u8, Child)>) -> i32 {
    let codes: Vec<_> = thread::scope(|scope| {
        let watch = |(node, child)| scope.spawn(move || wait_for_one(node, child));
        let threads: Vec<_> = children.into_iter().map(watch).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or(WRAPPER_FAILED)).collect()
    });
    codes.into_iter().find(|code| *code != 0).unwrap_or(0)
}

fn wait_for_one(node: u8, mut child: Child) -> i32 {
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let written = thread::scope(|scope| {
        let errors = scope.spawn(|| copy_with_prefix(node, errors, io::stderr()));
        let output = copy_with_prefix(node, output, io::stdout());
        output.and(errors.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked"))))
    });
    let code =
        child.wait().ok().and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal)));
    match written {
        Err(error) if code == Some(0) => {
            CommandError::new(format!("n{node}: cannot write the command's output: {error}")).report();
            WRAPPER_FAILED
        }
        _ => code.unwrap_or(WRAPPER_FAILED),
    }
}

/// Copies lines from `from` to `to`, and prefixes each with the node's name. Returns the first write error
/// other than EPIPE.
fn copy_with_prefix(node: u8, from: Option<impl Read>, mut to: impl Write) -> io::Result<()> {
    let Some(mut lines) = from.map(BufReader::new) else { return Ok(()) };
    let mut result = Ok(());
    let mut line = format!("n{node}: ").into_bytes();
    let prefix_len = line.len();
    while lines.read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        if line.last() != Some(&b'\n') {
            line.push(b'\n');
        }
        // Keep draining the command's output after a write error, so that the command does not block.
        match to.write_all(&line) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => result = result.and(Err(error)),
            _ => {}
        }
        line.truncate(prefix_len);
    }
    result
}
