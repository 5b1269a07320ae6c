//! Compares the resolver with the kernel on random targets.
//!
//! The kernel's lookups send requests to the FUSE server. They cannot deadlock here, because no symlink(2)
//! call is in progress.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::fs::{CWD, OFlags};

use super::super::statx::{self, FileId};
use super::super::{Failure, Resolver};
use super::fixture::{MountedTree, Tree};

/// Path components, including an empty one. Repeating a name makes it more likely to be picked.
const NAMES: &str = ".. .. .. .. .  cluster cluster c c node heartbeat n1 R to-n1 to-n1 around to-num \
                     nowhere num mount mount outside outside whole part stacked absolute relative climb \
                     file proc self cwd \u{ff}";

/// Each seed runs in a thread of its own.
const SEEDS: [u64; 2] = [0x2545_f491_4f6c_dd1d, 0x9e37_79b9_7f4a_7c15];

/// A xorshift generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 20).unwrap() % limit
    }
}

fn resolve_with_kernel(resolver: &Resolver, cwd: &Path, target: &str) -> Result<u64, Failure> {
    let cwd = statx::open(CWD, cwd, OFlags::DIRECTORY)?;
    let ident = FileId::of(statx::open(cwd, target, OFlags::DIRECTORY)?)?;
    if ident.dev == resolver.mount.dev { Ok(ident.ino) } else { Err(Failure::OutsideDirectory) }
}

fn sleeper(cwd: &Path) -> Child {
    Command::new("sleep").arg("1000").current_dir(cwd).spawn().unwrap()
}

/// Fills the directory `out` with a file, and with bind mounts and symlinks that lead into the tree at `mount`.
fn create_paths_into_tree(mount: &Path, out: &Path) {
    for (name, subdir) in [("whole", ""), ("part", "cluster/c"), ("stacked", "cluster")] {
        std::fs::create_dir(out.join(name)).unwrap();
        let bind = |from: &Path| {
            let done = Command::new("mount").arg("--rbind").arg(from).arg(out.join(name)).status();
            assert!(done.unwrap().success());
        };
        if name == "stacked" {
            bind(Path::new("/proc"));
        }
        bind(&mount.join(subdir));
    }

    std::fs::write(out.join("file"), "").unwrap();
    symlink(mount.join("cluster"), out.join("absolute")).unwrap();
    symlink("whole/cluster/c", out.join("relative")).unwrap();
    symlink("part/heartbeat/R/to-n1", out.join("climb")).unwrap();
}

/// Returns how many targets were found, and how many were rejected.
fn compare_random_targets(
    resolver: &Resolver,
    mount: &Path,
    out: &Path,
    cwds: &[(Child, PathBuf)],
    seed: u64,
) -> (usize, usize) {
    let names: Vec<_> = NAMES.split(' ').collect();
    let mut rng = Rng(seed);
    let mut found = 0;
    let mut refused = 0;
    for _ in 0..750 {
        let (caller, cwd) = &cwds[rng.below(cwds.len())];
        let start = [mount, mount, out, out, cwd][rng.below(5)];
        let mut target = if start == cwd { ".".into() } else { start.display().to_string() };
        // Append one random name at a time to a path that exists, and compare every result.
        for _ in 0..16 {
            let longer = format!("{target}/{}", names[rng.below(names.len())]);
            let expected = resolve_with_kernel(resolver, cwd, &longer);
            let ours = resolver.resolve(caller.id(), longer.as_bytes(), &Tree);
            assert_eq!(ours, expected, "{longer} in {}", cwd.display());
            match ours {
                Ok(_) | Err(Failure::OutsideDirectory) => target = longer,
                Err(_) => refused += 1,
            }
            found += usize::from(ours.is_ok());
        }
    }
    (found, refused)
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn agrees_with_the_kernel() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolver = served.resolver();
    let mount = &served.mount;
    let out = &served.outside;
    create_paths_into_tree(mount, out);

    let cwds: Vec<_> = [
        out.clone(),
        mount.parent().unwrap().to_owned(),
        mount.clone(),
        mount.join("cluster/c/heartbeat/R"),
        out.join("whole/cluster/c"),
        out.join("whole"),
        out.join("part"),
        out.join("part/node/n1"),
        out.join("stacked"),
        out.join("stacked/c/node"),
    ]
    .into_iter()
    .map(|cwd| (sleeper(&cwd), cwd))
    .collect();

    let compare = |seed| compare_random_targets(resolver, mount, out, &cwds, seed);
    let counts = std::thread::scope(|scope| {
        SEEDS.map(|seed| scope.spawn(move || compare(seed))).map(|thread| thread.join().unwrap())
    });
    let found: usize = counts.iter().map(|(found, _)| found).sum();
    let refused: usize = counts.iter().map(|(_, refused)| refused).sum();

    for (mut caller, _) in cwds {
        caller.kill().unwrap();
        caller.wait().unwrap();
    }

    println!("{found} found, {refused} refused");
    assert!(found > 2000, "only {found} targets were found, too few for a meaningful comparison");
    assert!(refused > 2000, "only {refused} targets were rejected, too few for a meaningful comparison");
}
