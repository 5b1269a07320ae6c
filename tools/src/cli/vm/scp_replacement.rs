//! The replacement for scp in the VMs of a lab. OpenSSH's scp may be missing, and it needs an SFTP server.
//!
//! Each source is copied by a pipeline of two processes, a sender and a receiver. Both are this program, and either can
//! run on another node through ssh.

use std::ffi::{OsStr, OsString};
use std::io::{BufWriter, stdin, stdout};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use uo2cb_process::daemonize;
use uo2cb_sys::error::CommandError;
use uo2cb_vm::scp_stream::{self, ReceiveOptions};

/// As the first argument, these flags make this program the sender or the receiver of a copy.
const SEND: &str = "--send";
const RECEIVE: &str = "--receive";
/// The options of OpenSSH's scp that have no effect here. `IGNORED_FLAGS` take no value, and
/// `IGNORED_OPTIONS` take one.
const IGNORED_FLAGS: &[u8] = b"346ABCqRsTv";
const IGNORED_OPTIONS: &[u8] = b"cDFiJloPX";
const USAGE: &str = "usage: scp [-pr] [-S PROGRAM] [[USER@]NODE:]SOURCE... [[USER@]NODE:]TARGET";

#[derive(Default)]
struct Options {
    recursive: bool,
    preserve: bool,
    /// The target must be a directory.
    into_directory: bool,
    /// The remote shell interprets remote paths, as with the legacy SCP protocol.
    legacy: bool,
    ssh: Option<OsString>,
}

pub(super) fn run(arguments: &[OsString]) -> Result<(), CommandError> {
    dispatch(arguments).map_err(|why| CommandError::new(format!("scp: {why}")))
}

fn dispatch(arguments: &[OsString]) -> Result<(), String> {
    let role = arguments.first().and_then(|role| role.to_str()).filter(|role| [SEND, RECEIVE].contains(role));
    let (mut options, operands) = parse(&arguments[usize::from(role.is_some())..])?;

    let is_complete = match (role, operands) {
        (Some(SEND), sources) => {
            scp_stream::send(sources, options.recursive, BufWriter::new(stdout().lock()))
        }
        (Some(_), [target]) => {
            let Options { preserve, into_directory, .. } = options;
            let options = ReceiveOptions { preserve, into_directory };
            scp_stream::receive(Path::new(target), options, stdin().lock())
        }
        (None, [sources @ .., target]) if !sources.is_empty() => {
            options.into_directory |= sources.len() > 1;
            let mut is_complete = true;
            for source in sources {
                is_complete &= copy(source, target, &options)?;
            }
            is_complete
        }
        _ => return Err(USAGE.into()),
    };

    // The process that met an error has already printed it.
    if is_complete { Ok(()) } else { std::process::exit(1) }
}

/// Returns the options and the operands.
fn parse(mut arguments: &[OsString]) -> Result<(Options, &[OsString]), String> {
    let mut options = Options::default();
    while let Some((first, rest)) = arguments.split_first() {
        let [b'-', letters @ ..] = first.as_bytes() else { break };
        if letters.is_empty() {
            break;
        }
        arguments = rest;
        if letters == b"-" {
            break;
        }

        for (at, &letter) in letters.iter().enumerate() {
            match letter {
                b'r' => options.recursive = true,
                b'p' => options.preserve = true,
                b'd' => options.into_directory = true,
                b'O' => options.legacy = true,
                _ if IGNORED_FLAGS.contains(&letter) => {}
                _ if letter == b'S' || IGNORED_OPTIONS.contains(&letter) => {
                    let mut value = OsStr::from_bytes(&letters[at + 1..]);
                    if value.is_empty() {
                        let missing = || format!("option -{} requires a value; {USAGE}", char::from(letter));
                        let (next, rest) = arguments.split_first().ok_or_else(missing)?;
                        value = next;
                        arguments = rest;
                    }
                    if letter == b'S' {
                        options.ssh = Some(value.into());
                    }
                    break;
                }
                _ => return Err(format!("unknown option -{}; {USAGE}", char::from(letter))),
            }
        }
    }
    Ok((options, arguments))
}

/// Runs the pipeline for one source. Returns whether both processes succeeded.
fn copy(source: &OsStr, target: &OsStr, options: &Options) -> Result<bool, String> {
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find the uo2cb executable: {error}"))?;
    let program = daemonize::installed_exe(program);
    let mut sender = command(&program, SEND, source, options);
    let mut receiver = command(&program, RECEIVE, target, options);
    let failed = |command: &Command, error| {
        format!("cannot run {}: {error}", Path::new(command.get_program()).display())
    };

    let child = sender.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| failed(&sender, error))?;
    let received = receiver.stdin(child.stdout.take().map_or_else(Stdio::null, Stdio::from)).status();
    let received = received.map_err(|error| failed(&receiver, error));

    // Dropping `receiver` closes this process's read end of the pipe. Otherwise the sending process could
    // block forever after the receiving process has failed.
    drop(receiver);
    let sent = child.wait().map_err(|error| failed(&sender, error))?;
    Ok(received?.success() && sent.success())
}

/// The command that runs the sender or the receiver on the node that an operand names.
fn command(program: &Path, role: &str, operand: &OsStr, options: &Options) -> Command {
    let flags = [(options.recursive, "-r"), (options.preserve, "-p"), (options.into_directory, "-d")];
    let flags = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag));
    let arguments: Vec<_> = ["vm", "scp", "--", role].into_iter().chain(flags).chain(["--"]).collect();

    let Some((host, path)) = split_remote(operand.as_bytes()) else {
        let mut local = Command::new(program);
        local.args(arguments).arg(operand);
        return local;
    };

    let path = match path {
        b"" => ".".into(),
        _ if options.legacy => OsStr::from_bytes(path).into(),
        _ if role == SEND => escape(path, br"~*?[]!^\"),
        _ => escape(path, b"~"),
    };

    let mut ssh = Command::new(options.ssh.as_deref().unwrap_or("ssh".as_ref()));
    ssh.arg("--").arg(OsStr::from_bytes(host)).arg("exec").arg(escape(program.as_os_str().as_bytes(), b""));
    ssh.args(arguments).arg(path);
    ssh
}

/// Splits `HOST:PATH`, `[HOST]:PATH` or `scp://HOST[:PORT]/PATH`. Returns `None` for a local path.
fn split_remote(operand: &[u8]) -> Option<(&[u8], &[u8])> {
    fn split(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
        memchr::memchr(separator, bytes).map(|at| (&bytes[..at], &bytes[at + 1..]))
    }

    if let Some(uri) = operand.strip_prefix(b"scp://") {
        let (authority, path) = split(uri, b'/').unwrap_or((uri, b""));
        return Some((split(authority, b':').map_or(authority, |(host, _port)| host), path));
    }

    let (host, path) = split(operand, b':').filter(|(host, _)| !host.is_empty() && !host.contains(&b'/'))?;
    // ssh does not need the `USER@` part.
    let host = host.rsplit(|byte| *byte == b'@').next()?;
    Some((host.strip_prefix(b"[").and_then(|inner| inner.strip_suffix(b"]")).unwrap_or(host), path))
}

/// Escapes a path for the remote shell, except for the characters in `special`.
fn escape(path: &[u8], special: &[u8]) -> OsString {
    let mut escaped = Vec::new();
    let mut bytes = path.iter().copied();
    while let Some(mut byte) = bytes.next() {
        let mut is_special = special.contains(&byte);
        if is_special && byte == b'\\' {
            // In a pattern, a backslash makes the next character literal.
            byte = bytes.next().unwrap_or(byte);
            is_special = false;
        }

        let is_safe = byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"/-._".contains(&byte);
        match byte {
            b'\n' => escaped.extend(b"'\n'"),
            _ if is_special || is_safe => escaped.push(byte),
            _ => escaped.extend([b'\\', byte]),
        }
    }
    OsString::from_vec(escaped)
}
