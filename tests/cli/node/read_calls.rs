//! Every system call that reads a file returns the file's text, or fails in a way that makes programs fall
//! back to read(2). None returns an empty, truncated or padded text.

use std::fs::{self, File};
use std::io::{IoSliceMut, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::{env, ptr, slice, thread};

use rustix::fs::{MemfdFlags, copy_file_range, memfd_create, sendfile};
use rustix::io::{self, Errno, ReadWriteFlags};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use rustix::pipe::{SpliceFlags, pipe, splice};
use uo2cb_test_support::poll::until_some;

use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, for_each_user, ok};

const CHUNK: usize = 8192;
/// Is set for `in_the_sandbox`, which would otherwise change the settings of the host.
const IN_SANDBOX_VAR: &str = "UO2CB_TEST_IN_SANDBOX";

#[derive(Clone, Copy, Debug)]
enum Call {
    Read,
    Pread,
    Readv,
    Preadv2,
    Sendfile,
    Splice,
    CopyFileRange,
}

const CALLS: [Call; 7] =
    [Call::Sendfile, Call::Splice, Call::CopyFileRange, Call::Read, Call::Pread, Call::Readv, Call::Preadv2];

fn read_chunk(call: Call, file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let scratch = || File::from(memfd_create("copy", MemfdFlags::CLOEXEC).unwrap());
    match call {
        Call::Read => io::read(file, buffer),
        Call::Pread => io::pread(file, buffer, offset),
        Call::Readv => {
            let (first, rest) = buffer.split_at_mut(1);
            io::readv(file, &mut [IoSliceMut::new(first), IoSliceMut::new(rest)])
        }
        Call::Preadv2 => io::preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::empty()),
        Call::Sendfile => {
            let copy = scratch();
            sendfile(&copy, file, None, CHUNK)?;
            Ok(copy.read_at(buffer, 0).unwrap())
        }
        Call::CopyFileRange => {
            let copy = scratch();
            copy_file_range(file, None, &copy, None, CHUNK)?;
            Ok(copy.read_at(buffer, 0).unwrap())
        }
        Call::Splice => {
            let (reader, writer) = pipe().unwrap();
            let length = splice(file, None, &writer, None, CHUNK, SpliceFlags::empty())?;
            File::from(reader).read_exact(&mut buffer[..length]).unwrap();
            Ok(length)
        }
    }
}

/// Reads a file as BusyBox cat does: if a call that copies within the kernel is refused at the start, with
/// read(2) on the same descriptor.
fn read_all(mut call: Call, file: &File) -> Vec<u8> {
    let mut text = Vec::new();
    let mut buffer = [0; CHUNK];
    loop {
        match (read_chunk(call, file, text.len() as u64, &mut buffer), call) {
            (Ok(0), _) => return text,
            (Ok(length), _) => text.extend(&buffer[..length]),
            (Err(Errno::INVAL | Errno::XDEV), Call::Sendfile | Call::Splice | Call::CopyFileRange)
                if text.is_empty() =>
            {
                call = Call::Read;
            }
            (Err(errno), _) => panic!("{call:?} of {file:?}: {errno}"),
        }
    }
}

/// Returns the first `length` bytes of a private mapping.
fn read_mapped(file: &File, length: usize) -> Vec<u8> {
    // SAFETY: the mapping is new, is read only within its length, and is not used after munmap(2).
    unsafe {
        let start = mmap(ptr::null_mut(), length, ProtFlags::READ, MapFlags::PRIVATE, file, 0).unwrap();
        let text = slice::from_raw_parts(start.cast::<u8>(), length).to_vec();
        munmap(start, length).unwrap();
        text
    }
}

fn assert_all_calls_agree(path: &Path) {
    until_some("the mount table stops changing", || compare_calls(path));
}

/// Returns `None` if `path` is the mount table and has changed meanwhile. A sandbox inherits the mounts of other
/// tests, and loses each one when that test removes its mount point.
fn compare_calls(path: &Path) -> Option<()> {
    let expected = fs::read(path).unwrap();
    let mut mapped = expected.clone();
    mapped.resize(expected.len().max(1), 0);

    // The text of the mount table is fixed by open(2).
    let open = || {
        let file = File::open(path).unwrap();
        let has_changed = path == Path::new("/proc/mounts") && fs::read(path).unwrap() != expected;
        (!has_changed).then_some(file)
    };

    let file = open()?;
    // Programs take the length of a mapping from the size.
    assert!(file.metadata().unwrap().len() >= mapped.len() as u64, "size of {path:?}");
    assert_eq!(read_mapped(&file, mapped.len()), mapped, "mmap of {path:?}");
    drop(file);

    for call in CALLS {
        assert_eq!(read_all(call, &open()?), expected, "{call:?} of {path:?}");
    }
    Some(())
}

fn mount_all_trees() -> TestEnv {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys", "debug"]);
    env.ok("mount config --heartbeat-mode user --sysfs sys --debugfs debug");
    env.create_cluster();
    env.link("n2");
    env
}

#[needs(Fuse)]
#[test]
fn files_of_the_three_trees() {
    let env = mount_all_trees();
    assert_eq!(env.read("debug/o2hb/livenodes"), "2 \n");
    for path in [
        "config/cluster/c/node/n2/ipv4_address",
        "sys/fs/o2cb/interface_revision",
        "debug/o2hb/livenodes",
        "debug/o2net/connected_nodes",
        "debug/o2net/sock_containers",
    ] {
        assert_all_calls_agree(&env.path(path));
    }
}

#[needs(Fuse)]
#[test]
fn attribute_that_is_truncated_while_it_is_open() {
    let env = mount_all_trees();
    let path = env.at("cluster/c/reconnect_delay_ms");
    let _other = File::open(&path).unwrap();
    for value in ["3000\n", "5\n", "1000000\n"] {
        fs::write(&path, value).unwrap();
        for call in CALLS {
            assert_eq!(read_all(call, &File::open(&path).unwrap()), value.as_bytes(), "{call:?}");
        }
    }
}

#[needs(Fuse)]
#[test]
fn attribute_beside_a_writer() {
    let env = mount_all_trees();
    let path = env.at("cluster/c/reconnect_delay_ms");
    let values = ["5\n", "1000000\n"];
    fs::write(&path, values[0]).unwrap();

    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for call in CALLS.into_iter().cycle().take(350) {
                let text = String::from_utf8(read_all(call, &File::open(&path).unwrap())).unwrap();
                assert!(values.contains(&&*text), "{call:?} read {text:?}");
            }
        });
        for value in values.iter().cycle().take_while(|_| !reader.is_finished()) {
            fs::write(&path, value).unwrap();
            fs::metadata(&path).unwrap();
        }
    });
}

fn files_of_a_sandbox(user: User) {
    user.require_fuse();
    require_namespaces(user);
    let env = if user == User::Current { TestEnv::new() } else { TestEnv::owned_by_nobody() };
    env.ok("format disk");

    // The user may be unable to reach this executable by its path.
    let mut run = env.command("run --nodes n1=127.0.0.1 --local n1 --device disk=sdx -- /proc/self/fd/0");
    run.args(["--ignored", "--exact", "node::read_calls::in_the_sandbox"]).env(IN_SANDBOX_VAR, "1");
    let output = ok(run.stdin(File::open(env::current_exe().unwrap()).unwrap()));
    assert!(output.contains("1 passed"), "{output}");
}
for_each_user!(files_of_a_sandbox, needs(Fuse, Namespaces));

#[test]
#[ignore = "subprocess: of files_of_a_sandbox"]
fn in_the_sandbox() {
    assert!(env::var_os(IN_SANDBOX_VAR).is_some(), "only files_of_a_sandbox may run this test");

    fs::create_dir("/dlm/domain").unwrap();
    fs::write("/dlm/domain/lock", "value").unwrap();
    fs::write("/proc/sys/vm/swappiness", "17").unwrap();
    for path in [
        "/dlm/domain/lock",
        "/proc/filesystems",
        "/proc/mounts",
        "/proc/sys/fs/ocfs2/nm/hb_ctl_path",
        "/proc/sys/kernel/ostype",
        "/proc/sys/kernel/random/boot_id",
        "/proc/sys/vm/swappiness",
        "/sys/block/sdx/size",
        "/sys/fs/o2cb/interface_revision",
        "/sys/kernel/config/cluster/c/node/n1/num",
        "/sys/kernel/debug/o2hb/livenodes",
    ] {
        assert_all_calls_agree(Path::new(path));
    }

    assert_eq!(rustix::fs::listxattr("/dlm/domain/lock", &mut [0_u8; 16][..]), Ok(0));

    // A descriptor that has read the lock before must not keep the old value.
    let mut lock = File::open("/dlm/domain/lock").unwrap();
    read_all(Call::Sendfile, &lock);
    File::options().write(true).open("/dlm/domain/lock").unwrap().write_all_at(b"other", 0).unwrap();
    lock.rewind().unwrap();
    assert!(read_all(Call::Sendfile, &lock).starts_with(b"other"));

    // The nominal size of a setting must not become the offset of an appending write.
    let mut setting = File::options().append(true).open("/proc/sys/kernel/msgmax").unwrap();
    setting.write_all(b"1234\n").unwrap();
    assert_eq!(fs::read_to_string("/proc/sys/kernel/msgmax").unwrap(), "1234\n");
}
