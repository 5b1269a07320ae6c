//! Copies the output of a command that runs on a node, and prefixes each line with the node's name.

use std::io::{self, BufRead, BufReader, Read, Write};

use uo2cb_protocol::host_name;

/// A longer line is copied in pieces, which the output of other nodes may separate.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// Copies lines from `from` to `to`, and prefixes each with the node's name. Returns the first write error
/// other than EPIPE.
///
/// After EPIPE, `from` is closed, so that the command gets SIGPIPE as if it wrote to `to` itself. After other
/// errors, the output is discarded, so that the command can finish.
pub(crate) fn copy_with_prefix(node: u8, from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut result = Ok(());
    let mut is_line_start = true;
    loop {
        let mut line = if is_line_start { format!("{}: ", host_name(node)).into_bytes() } else { Vec::new() };
        let count = (&mut from).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
        if count == 0 && is_line_start {
            return result;
        }
        if (count as u64) < MAX_LINE_BYTES && !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        is_line_start = line.ends_with(b"\n");

        match to.write_all(&line) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return result,
            Err(error) => result = result.and(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_gets_one_prefix_and_a_newline() {
        let long = "x".repeat(MAX_LINE_BYTES as usize);
        let mut output = Vec::new();
        copy_with_prefix(2, format!("a\n\n{long}y\n{long}").as_bytes(), &mut output).unwrap();
        assert!(output == format!("n2: a\nn2: \nn2: {long}y\nn2: {long}\n").as_bytes());
    }
}
