//! A lab removes only its own files. Other users can access a node's data directory, but nothing else in the
//! lab's directory.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;

use rustix::fs::{FlockOperation, flock};
use uo2cb::lab::Lab;

use crate::common::labs::Labs;
use crate::common::{AS_NOBODY, User, fails, ok, program, until};

#[needs(Fuse, Namespaces)]
#[test]
fn user_files_are_not_removed() {
    let labs = Labs::of(User::Current);
    let create = |name: &str| {
        let path = labs.path("-lab").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "precious").unwrap();
    };

    // `lab run all` passes the directory name to child processes. The name starts with a dash, to check that
    // they do not parse it as an option.
    labs.ok("lab --dir=-lab up --mode user --nodes 1 --log-format text");
    labs.ok("lab --dir=-lab run all --no-sandbox -- true");
    until("n1 has written to its log", || !labs.read("-lab/n1.log").is_empty());
    labs.fails("lab --dir=-lab down --timeline page", "started with --log-format text");

    // `up` fails because a lab already runs in the directory. The cleanup after that failure must not stop
    // the running lab.
    Lab::builder().program(program()).dir(labs.path("-lab")).up("--mode user").unwrap_err();
    labs.ok("lab --dir=-lab wait steady R --timeout 0");

    let foreign = [
        "n2.log",
        "n3.data/db",
        "n1.console",
        "R.disk",
        "lab.json.newest",
        ".uo2cb-config/file",
        ".etc-backup/file",
    ];
    for name in foreign {
        create(name);
    }
    labs.ok("lab --dir=-lab down --keep");
    create("cluster.conf");

    // A rejected `lab up` keeps the logs of the previous lab, too.
    labs.fails("lab --dir=-lab up --mode user --nodes 1", "cluster.conf: the lab needs this name");
    fs::rename(labs.path("-lab/cluster.conf"), labs.path("-lab/my.conf")).unwrap();
    labs.fails("lab --dir=-lab up --nodes 1 --disk .", "is a directory, not a disk");
    assert!(labs.path("-lab/n1.log").exists());

    create("run/script");
    labs.ok("lab --dir=-lab down");
    let expected: Vec<_> = foreign.into_iter().chain(["my.conf", "run/script"]).collect();
    for name in &expected {
        assert_eq!(labs.read(&format!("-lab/{name}")), "precious", "{name}");
    }
    assert_eq!(fs::read_dir(labs.path("-lab")).unwrap().count(), expected.len());
}

#[test]
#[ignore = "host tier: needs root, to switch to another user and to mount"]
fn a_service_account_reaches_only_its_data() {
    let labs = Labs::for_root();
    // The lab is inside a directory with mode 0700, like /root. The user `nobody` must still reach
    // `$UO2CB_DATA`.
    labs.ok("lab up --mode user --nodes 1");
    let as_nobody = AS_NOBODY.join(" ");
    for option in ["", "--shared-namespaces"] {
        let script = format!(
            "chown 65534 $UO2CB_DATA; {as_nobody} sh -ec 'echo term >>$UO2CB_DATA/state
            for path in /run/uo2cb $UO2CB_LAB $UO2CB_DATA/../run; do if ls $path; then exit 1; fi; done'"
        );
        ok(labs.command(&format!("lab run 1 {option} -- sh -ec")).arg(script));
    }
    assert_eq!(labs.read("lab/n1.data/state"), "term\nterm\n");
    assert_eq!(fs::metadata(labs.path("lab")).unwrap().mode() & 0o777, 0o700);

    // A directory that the user has mounted into the data directory is not emptied.
    labs.ok("lab down --keep");
    fs::create_dir(labs.path("mine")).unwrap();
    labs.write("mine/precious", "");
    let mut down = labs.external("unshare");
    down.args(["-m", "sh", "-c", "mount --bind mine lab/n1.data && exec \"$0\" lab down"]).arg(program());
    fails(&mut down, 1, "n1.data is a mount point; unmount it first");
    assert!(labs.path("mine/precious").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_that_is_slow_to_start_is_not_killed_by_another() {
    let labs = Labs::of(User::Current);

    // This mock supervisor locks the directory as the real one does, but never listens.
    fs::create_dir(labs.path("slow")).unwrap();
    let dir = fs::File::open(labs.path("slow")).unwrap();
    let (input, _writer) = UnixStream::pair().unwrap();
    let mut mock = labs.external("sh");
    mock.args(["-c", "(read line <&2); true"]).stdin(dir).stderr(OwnedFd::from(input));
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { mock.pre_exec(|| Ok(flock(rustix::stdio::stdin(), FlockOperation::LockExclusive)?)) };
    let mut mock = mock.spawn().unwrap();

    labs.fails("lab --dir slow up --mode user --nodes 1", "a lab is already running");
    assert_eq!(mock.try_wait().unwrap(), None);

    mock.kill().unwrap();
    mock.wait().unwrap();
}
