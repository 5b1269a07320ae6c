//! Generates lists that apply every system call to one object, for each kind of object.

use crate::op_list::{OpList, expand};
use crate::oracle::Tree;

enum Kind {
    /// A directory. The generated operations try to create a subdirectory in it, and the field is that
    /// subdirectory's name.
    Dir(&'static str),
    /// An attribute. The generated operations open it and try to write to it, and the field holds the open
    /// flags.
    Attribute(&'static str),
    /// A nonexistent path. The field is an operation that replaces `mkdir OBJECT`. This operation must fail,
    /// because creating the path would change the later results.
    Missing(&'static str),
}

use Kind::{Attribute, Dir, Missing};

/// A name that exceeds `NAME_MAX`. It makes `mkdir` fail in directories where a valid name would succeed.
const TOO_LONG: &str = "%{256*x}";

const O2CB: [(&str, &str, Kind); 13] = [
    ("attribute", "cluster/c1/idle_timeout_ms", Attribute("rw")),
    ("cluster", "cluster/c1", Dir("x")),
    ("heartbeat", "cluster/c1/heartbeat", Dir(TOO_LONG)),
    ("missing", "cluster/c1/node/missing", Missing("create OBJECT/y")),
    ("node", "cluster/c1/node/n0", Dir("x")),
    ("node-attribute", "cluster/c1/node/n0/ipv4_port", Attribute("rw")),
    ("nodes", "cluster/c1/node", Dir(TOO_LONG)),
    ("nowhere", "cluster/missing/x", Missing("mkdir OBJECT")),
    ("read-only", "cluster/c1/heartbeat/R1/pid", Attribute("r")),
    ("region", "cluster/c1/heartbeat/R1", Dir("x")),
    ("region-attribute", "cluster/c1/heartbeat/R1/blocks", Attribute("rw")),
    ("root", ".", Dir("x")),
    ("subsystem", "cluster", Dir(TOO_LONG)),
];

const SYSFS: [(&str, &str, Kind); 4] = [
    ("folder", "logmask", Dir("x")),
    ("mask", "logmask/TCP", Attribute("rw")),
    ("missing", "logmask/missing", Missing("create OBJECT/y")),
    ("revision", "interface_revision", Attribute("r")),
];

/// Returns the lists for a tree. There are none for `Tree::Nvmet` and `Tree::Regions`.
pub fn lists(tree: Tree) -> Vec<OpList> {
    // `objects` are the objects under test, and `begin` holds the setup operations. `paths` holds:
    //
    // - a target for symlinks,
    // - a directory,
    // - a second object for renames,
    // - the directory to list at the end.
    let (objects, begin, paths) = match tree {
        Tree::O2cb => {
            let begin = "mkdir cluster/c1\nmkdir cluster/c1/node/n0\nmkdir cluster/c1/heartbeat/R1\n";
            (&O2CB[..], begin, ["@/cluster", "cluster/c1", "cluster/c1/node/n0", "cluster/c1"])
        }
        Tree::Sysfs => (&SYSFS[..], "", ["@/logmask", "logmask", "logmask", "."]),
        Tree::Nvmet | Tree::Regions => return Vec::new(),
    };

    let list = |(name, object, kind): &(&str, &str, Kind)| {
        let (parts, mode, child, flags) = match kind {
            Dir(child) => ([PATH, DESCRIPTOR, "", CLEANUP], "755", *child, ""),
            Attribute(flags) => ([PATH, DESCRIPTOR, WRITING, CLEANUP], "644", "x", *flags),
            Missing(_) => ([PATH, "", "", CLEANUP], "644", "x", ""),
        };
        let make = match kind {
            Missing(make) => make,
            Dir(_) if *object == "logmask" => "",
            _ => "mkdir OBJECT",
        };
        let value = if *object == "logmask/TCP" { "allow" } else { "5000" };

        let [target, dir, other, last] = paths;
        let placeholders = [
            ("MAKE", make),
            ("OBJECT", object),
            ("CHILD", child),
            ("MODE", mode),
            ("VALUE", value),
            ("FLAGS", flags),
            ("TARGET", target),
            ("DIRECTORY", dir),
            ("OTHER", other),
            ("LAST", last),
        ];

        let text = placeholders
            .iter()
            .fold(parts.concat(), |text, (placeholder, replacement)| text.replace(placeholder, replacement));
        OpList { name: format!("every-call-{name}"), text: expand(&(begin.to_owned() + &text)) }
    };
    objects.iter().map(list).collect()
}

const PATH: &str = "\
<> OBJECT
    stat lstat times statfs readlink readdir cat
put OBJECT VALUE
chdir OBJECT
chdir @
access OBJECT <>
    f r w x
as 1000 access OBJECT <>
    r w x
utimens OBJECT now now
mark m OBJECT
chmod OBJECT 711
times OBJECT m
stat OBJECT
chown OBJECT 1 2
stat OBJECT
lchown OBJECT 0 0
chmod OBJECT 7777
stat OBJECT
as 1000 chmod OBJECT 777
as 1000 chown OBJECT 1000 1000
chown OBJECT -1 -1
utimens OBJECT 10 20
atimes OBJECT
as 1000 utimens OBJECT 30 40
utimens OBJECT now now
atimes OBJECT
chmod OBJECT MODE
truncate OBJECT 0
truncate OBJECT 5
listxattr OBJECT
getxattr OBJECT user.a
setxattr OBJECT <> b
    user.a trusted.a security.a system.a
removexattr OBJECT user.a
getxattr OBJECT system.posix_acl_access
create OBJECT
mknod OBJECT reg
mknod OBJECT fifo
MAKE
symlink TARGET OBJECT
link OBJECT DIRECTORY/x
link ^/f OBJECT
unlink OBJECT
rename OBJECT DIRECTORY/x
rename ^/f OBJECT
rename OBJECT OBJECT exchange
rename OBJECT OTHER exchange
rename OTHER OBJECT exchange
mkdir OBJECT/CHILD
create OBJECT/x
mknod OBJECT/x sock
symlink TARGET OBJECT/x
link ^/f OBJECT/x
rename ^/f OBJECT/x
<> OBJECT/x
    unlink rmdir stat readlink
open t OBJECT <>
    rw,tmpfile w rw acc3 r,trunc r,creat w,creat,excl r,directory path path,directory r,direct r,nofollow r,noatime
    r,nonblock
";

const DESCRIPTOR: &str = "\
open 1 OBJECT r
fstat 1
read 1 100
pread 1 0 100
write 1 x
lseek 1 0 <>
    CUR SET END DATA HOLE
getdents 1 4096
fsync 1
fdatasync 1
ftruncate 1 0
fallocate 1 0 10
mmap 1 shared
mmap 1 private
ioctl 1 TCGETS
ioctl 1 FIONREAD
poll 1
flock 1 exclusive
flock 1 unlock
lock 1 shared
lock 1 exclusive
lock 1 unlock
pipe r w
sendfile 1 w 10
splice 1 w 10
fchmod 1 700
fstat 1
fchdir 1
chdir @
openat 1 2 . r
openat 1 2 x w,creat
mkdirat 1 .
unlinkat 1 .
symlinkat TARGET 1 .
close 1
";

/// Calls on a writable descriptor, and accesses by another user.
const WRITING: &str = "\
chmod OBJECT 666
as 1000 put OBJECT 6000
as 1000 cat OBJECT
open 3 OBJECT FLAGS
write 3 7000
lseek 3 0 CUR
pwrite 3 2 7001
writev 3 70 02
lseek 3 0 SET
read 3 100
fallocate 3 0 10
ftruncate 3 10
fstat 3
mmap 3 shared
splice r 3 10
copy 3 3 10
rmdir OBJECT
";

const CLEANUP: &str = "\
rmdir OBJECT
stat OBJECT
rmdir OBJECT
stat OBJECT
readdir LAST
";
