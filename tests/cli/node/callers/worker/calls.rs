//! The operations of the stress test and their expected results.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::Path;

use rustix::io::Errno;

use super::{SHARED, SHARED_NODE, Step, Stop, Worker, is_removed_with, report};

/// How many nodes and regions each worker has.
const NODES: u64 = 3;
const REGIONS: u64 = 2;

fn leaf(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn expect_eq<T: PartialEq + std::fmt::Debug>(what: &str, found: &T, expected: &T) -> Step {
    if found == expected { Ok(()) } else { Err(Stop::Wrong(format!("{what}: {found:?}, not {expected:?}"))) }
}

impl Worker {
    fn node(&self, index: u64) -> String {
        format!("cluster/c/node/w{}-{index}", self.number)
    }

    fn region(&self, index: u64) -> String {
        if index == REGIONS {
            SHARED.to_owned()
        } else {
            format!("cluster/c/heartbeat/w{}-r{index}", self.number)
        }
    }

    fn num(&self, index: u64) -> u64 {
        1 + u64::from(self.number) * NODES + index
    }

    pub(super) fn step(&mut self) -> Step {
        let index = self.rng.below(NODES);
        let node = self.node(index);
        let region = self.rng.below(REGIONS + 1);
        let is_own_region = region < REGIONS;
        let region = self.region(region);

        match self.rng.below(100) {
            0..12 => self.mkdir(&node),
            12..18 => self.set_number(index),
            18..24 => self.rmdir(&node),
            24..30 if is_own_region => self.mkdir(&region),
            30..34 if is_own_region => self.rmdir(&region),
            34..56 => self.link(&region, &node),
            56..76 => self.unlink(&region, &node),
            76..82 => self.list(&region),
            82..88 => self.read_number(index),
            88..91 => self.invalid_call(),
            _ => self.change_shared_link(),
        }
    }

    fn has(&self, name: &str) -> bool {
        name == SHARED || self.objects.contains(name)
    }

    /// Performs a call that creates or removes `name`, checks its result against `expected`, and reports the
    /// change.
    fn change(
        &mut self,
        name: &str,
        creates: bool,
        expected: Result<(), Errno>,
        call: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Step {
        report(&format!("> {name}"));
        let path = self.root.join(name.trim_end_matches('#'));
        let result = self.timed(|| call(&path))?;
        expect_eq(name, &result, &expected)?;

        if result.is_err() {
            report(".");
        } else if creates {
            self.objects.insert(name.to_owned());
            report(&format!("+ {name}"));
        } else {
            self.objects.retain(|other| !is_removed_with(other, name));
            report(&format!("- {name}"));
        }
        Ok(())
    }

    fn mkdir(&mut self, name: &str) -> Step {
        let expected = if self.has(name) { Err(Errno::EXIST) } else { Ok(()) };
        self.change(name, true, expected, |path| fs::create_dir(path))
    }

    fn rmdir(&mut self, name: &str) -> Step {
        let link = format!("/{}", leaf(name));
        let linked = self.objects.iter().any(|other| other.contains("/heartbeat/") && other.ends_with(&link));
        let holds = self.objects.iter().any(|other| other.starts_with(&format!("{name}/")));

        let expected = if !self.has(name) {
            Err(Errno::NOENT)
        } else if name.contains("/node/") && linked {
            Err(Errno::BUSY)
        } else if holds {
            Err(Errno::NOTEMPTY)
        } else {
            Ok(())
        };
        self.change(name, false, expected, |path| fs::remove_dir(path))
    }

    fn link(&mut self, region: &str, node: &str) -> Step {
        let link = format!("{region}/{}", leaf(node));
        let expected = if !self.has(region) {
            Err(Errno::NOENT)
        } else if self.has(&link) {
            Err(Errno::EXIST)
        } else if !self.has(node) {
            Err(Errno::NOENT)
        } else if !self.has(&format!("{node}#")) {
            Err(Errno::INVAL)
        } else {
            Ok(())
        };

        let target = self.root.join(node);
        self.change(&link, true, expected, |path| symlink(&target, path))?;
        if self.has(&link) {
            let path = self.root.join(&link);
            let body = self.timed(|| fs::read_link(&path))?;
            expect_eq(&link, &body, &Ok(Path::new("../../../..").join(node)))?;
        }
        Ok(())
    }

    fn unlink(&mut self, region: &str, node: &str) -> Step {
        let link = format!("{region}/{}", leaf(node));
        let expected = if self.has(&link) { Ok(()) } else { Err(Errno::NOENT) };
        self.change(&link, false, expected, |path| fs::remove_file(path))
    }

    /// Sets a node's number, after the attributes that must be set first.
    fn set_number(&mut self, index: u64) -> Step {
        let node = self.node(index);
        let num = self.num(index);
        let name = format!("{node}#");
        let expected = if !self.has(&node) {
            Err(Errno::NOENT)
        } else if self.has(&name) {
            // The number is already set. A second write fails with EEXIST, even with the same number.
            Err(Errno::EXIST)
        } else {
            Ok(())
        };

        self.change(&name, true, expected, |dir| {
            if expected.is_ok() {
                // Ignore errors. If this worker replaces a killed one, the attributes may already be set.
                let _ = store(&dir.join("ipv4_address"), &format!("10.0.0.{num}"));
                let _ = store(&dir.join("ipv4_port"), "7777");
            }
            store(&dir.join("num"), &num.to_string())
        })
    }

    fn read_number(&mut self, index: u64) -> Step {
        let node = self.node(index);
        let num = if self.has(&format!("{node}#")) { self.num(index) } else { 0 };
        let expected = if self.has(&node) { Ok(format!("{num}\n")) } else { Err(Errno::NOENT) };
        let path = self.root.join(&node).join("num");
        let text = self.timed(|| fs::read_to_string(&path))?;
        expect_eq(&node, &text, &expected)
    }

    /// Lists this worker's symlinks in a region.
    fn links(&mut self, region: &str) -> Step<Result<BTreeSet<String>, Errno>> {
        let path = self.root.join(region);
        let own_prefix = format!("w{}-", self.number);
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let names = self.timed(|| fs::read_dir(&path)?.map(name).collect::<io::Result<Vec<_>>>())?;
        let link = |name: &String| name.starts_with(&own_prefix).then(|| format!("{region}/{name}"));
        Ok(names.map(|names| names.iter().filter_map(link).collect()))
    }

    fn list(&mut self, region: &str) -> Step {
        let below = format!("{region}/");
        let own_links = self.objects.iter().filter(|name| name.starts_with(&below)).cloned().collect();
        let expected = if self.has(region) { Ok(own_links) } else { Err(Errno::NOENT) };
        let links = self.links(region)?;
        expect_eq(region, &links, &expected)
    }

    /// Performs a call that must fail regardless of what the other workers do.
    fn invalid_call(&mut self) -> Step {
        let cluster = self.root.join("cluster/c");
        let result = match self.rng.below(4) {
            0 => self.timed(|| fs::create_dir(cluster.with_file_name("second")))?,
            1 => self.timed(|| fs::remove_dir(&cluster))?,
            2 => {
                self.timed(|| symlink(cluster.join("heartbeat"), cluster.join("heartbeat/shared/w-never")))?
            }
            _ => self.timed(|| fs::remove_file(cluster.join("idle_timeout_ms")))?,
        };
        expect_eq("an invalid call fails", &result.is_err(), &true)
    }

    /// Creates or removes the symlink that all workers share. Losing the race to another worker is not an
    /// error.
    fn change_shared_link(&mut self) -> Step {
        let link = self.root.join(SHARED).join("s1");
        let target = self.root.join(SHARED_NODE);
        let (result, other) = if self.rng.chance(50) {
            (self.timed(|| symlink(&target, &link))?, Errno::EXIST)
        } else {
            (self.timed(|| fs::remove_file(&link))?, Errno::NOENT)
        };
        if result == Err(other) { Ok(()) } else { expect_eq("a shared link", &result, &Ok(())) }
    }

    /// Lists this worker's objects that exist in the tree.
    pub(super) fn scan(&mut self) -> Step<BTreeSet<String>> {
        let mut found = BTreeSet::new();
        for node in (0..NODES).map(|index| self.node(index)).collect::<Vec<_>>() {
            let path = self.root.join(&node).join("num");
            match self.timed(|| fs::read_to_string(&path))? {
                Ok(number) => {
                    if number != "0\n" {
                        found.insert(format!("{node}#"));
                    }
                    found.insert(node);
                }
                error => expect_eq(&node, &error, &Err(Errno::NOENT))?,
            }
        }

        for region in (0..=REGIONS).map(|index| self.region(index)).collect::<Vec<_>>() {
            match self.links(&region)? {
                Ok(links) => {
                    found.extend(links);
                    if region != SHARED {
                        found.insert(region);
                    }
                }
                error => expect_eq(&region, &error, &Err(Errno::NOENT))?,
            }
        }
        Ok(found)
    }
}

fn store(path: &Path, value: &str) -> io::Result<()> {
    File::options().write(true).open(path)?.write_all(value.as_bytes())
}
