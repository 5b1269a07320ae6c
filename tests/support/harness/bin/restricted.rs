//! `restricted KIND UID:GID COMMAND...` runs a command with the limits of an unprivileged CI job. KIND is `container`,
//! `container-root` or `no-userns`. Only root can start this program.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use uo2cb_test_support::restriction::Restriction;

fn parse(args: &[String]) -> Option<Command> {
    let [kind, ids, program, arguments @ ..] = args else { return None };
    let restriction = match kind.as_str() {
        "container" => Restriction::Container,
        "container-root" => Restriction::ContainerRoot,
        "no-userns" => Restriction::NoUserNamespaces,
        _ => return None,
    };
    let (uid, gid) = ids.split_once(':')?;

    let mut command = Command::new(program);
    restriction.apply(command.args(arguments), (uid.parse().ok()?, gid.parse().ok()?));
    Some(command)
}

fn main() -> ExitCode {
    match parse(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Some(mut command) => eprintln!("restricted: {}", command.exec()),
        None => eprintln!("usage: restricted container|container-root|no-userns UID:GID COMMAND..."),
    }
    ExitCode::FAILURE
}
