//! Serves a part of the kernel's nvmet configfs tree until it is unmounted. That part uses symlinks, and
//! consists of `hosts`, `subsystems` and each subsystem's `allowed_hosts`.
//!
//! The kernel's o2cb has no symlinks, so the tests use nvmet to compare the tree engine with the symlink
//! rules of configfs. nvmet also shows that the tree engine is independent of o2cb.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use uo2cb_core::tree::{
    Attribute, Context, ItemType, NewDirectory, Op, Outcome, Owner, Stored, Subsystem, Tree,
};
use uo2cb_core::{Call, Caller, Errno, ItemId, Name, Now, Refusal, Release, RequestId, UnknownRelease, View};
use uo2cb_fusefs::{Mounted, Options, Responder, Service, mount};

const fn kind(name: &'static str, makes: bool, links: bool, attributes: &'static [Attribute]) -> ItemType {
    ItemType { name, makes, links, attributes }
}

static NVMET: ItemType = kind("nvmet", false, false, &[]);
static HOSTS: ItemType = kind("hosts", true, false, &[]);
static HOST: ItemType = kind("host", false, false, &[]);
static SUBSYSTEMS: ItemType = kind("subsystems", true, false, &[]);
static SUBSYSTEM: ItemType = kind("subsystem", false, false, &[Attribute::read_write("attr_allow_any_host")]);
static ALLOWED_HOSTS: ItemType = kind("allowed_hosts", false, true, &[]);

const WRONG_TARGET: Refusal = Refusal::Subsystem(Errno::EINVAL, "the target is not a host");
const ANY_HOST: Refusal = Refusal::Subsystem(Errno::EINVAL, "any host is allowed already");
const HOSTS_LISTED: Refusal = Refusal::Subsystem(Errno::EINVAL, "hosts are listed already");
const LISTED: Refusal = Refusal::Subsystem(Errno::EEXIST, "the host is listed already");
const BAD_BOOLEAN: Refusal = Refusal::Subsystem(Errno::EINVAL, "not a boolean");

#[derive(Debug, Default)]
struct Target {
    any_host: bool,
    hosts: BTreeSet<ItemId>,
}

/// The state of each nvmet subsystem, keyed by its directory.
#[derive(Debug, Default)]
struct Nvmet(BTreeMap<ItemId, Target>);

impl Nvmet {
    /// The subsystem whose `allowed_hosts` directory is `source`.
    fn target(&mut self, cx: &Context<'_>, source: ItemId) -> Result<&mut Target, Refusal> {
        let subsystem = cx.items.parent(source).ok_or(Refusal::Gone)?;
        self.0.get_mut(&subsystem).ok_or(Refusal::Gone)
    }
}

impl Subsystem for Nvmet {
    fn make_item(
        &mut self,
        cx: &Context<'_>,
        parent: ItemId,
        _: &Name,
        id: ItemId,
    ) -> Result<NewDirectory, Refusal> {
        if cx.items.kind(parent).is_some_and(|kind| kind.ptr_eq(&HOSTS)) {
            return Ok(NewDirectory::plain(&HOST));
        }
        self.0.insert(id, Target::default());
        Ok(NewDirectory {
            kind: &SUBSYSTEM,
            groups: vec![("allowed_hosts", NewDirectory::plain(&ALLOWED_HOSTS))],
        })
    }

    fn drop_item(&mut self, _: &Context<'_>, item: ItemId) {
        self.0.remove(&item);
    }

    fn show(&mut self, _: &Context<'_>, item: ItemId, _: usize, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let target = self.0.get(&item).ok_or(Refusal::Gone)?;
        out.extend_from_slice(if target.any_host { b"1\n" } else { b"0\n" });
        Ok(())
    }

    fn store(&mut self, _: &Context<'_>, item: ItemId, _: usize, data: &[u8]) -> Result<Stored, Refusal> {
        let target = self.0.get_mut(&item).ok_or(Refusal::Gone)?;
        let any_host = match data {
            [b'1' | b'y', ..] => true,
            [b'0' | b'n', ..] => false,
            _ => return Err(BAD_BOOLEAN),
        };
        if any_host && !target.hosts.is_empty() {
            return Err(HOSTS_LISTED);
        }
        target.any_host = any_host;
        Ok(Stored::Done)
    }

    fn allow_link(&mut self, cx: &Context<'_>, source: ItemId, target: ItemId) -> Result<(), Refusal> {
        if !cx.items.kind(target).is_some_and(|kind| kind.ptr_eq(&HOST)) {
            return Err(WRONG_TARGET);
        }
        let subsystem = self.target(cx, source)?;
        if subsystem.any_host {
            return Err(ANY_HOST);
        }
        if subsystem.hosts.insert(target) { Ok(()) } else { Err(LISTED) }
    }

    fn drop_link(&mut self, cx: &Context<'_>, source: ItemId, target: ItemId) {
        if let Ok(subsystem) = self.target(cx, source) {
            subsystem.hosts.remove(&target);
        }
    }
}

/// A minimal replacement for the uo2cb daemon. All requests complete immediately.
struct Server {
    state: Mutex<(Tree, Nvmet)>,
    start: Instant,
    mounted: Mutex<Option<Mounted>>,
}

impl Service for Server {
    fn call(&self, _: View, caller: Caller, op: Op<'_>, responder: &mut dyn Responder) {
        let call = Call { now: now(self.start.elapsed()), caller, request: RequestId(0) };
        let (outcome, changes) = {
            let (tree, nvmet) = &mut *self.state.lock();
            (tree.apply(nvmet, call, &op), tree.take_changes())
        };
        if let Some(mounted) = &*self.mounted.lock() {
            for change in changes.iter() {
                mounted.changed(change, true);
            }
        }
        if let Outcome::Ready(result) = outcome {
            responder.respond(result);
        }
    }

    fn with_tree(&self, _: View, read: &mut dyn FnMut(&Tree)) {
        read(&self.state.lock().0);
    }
}

fn now(mono: Duration) -> Now {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono: uo2cb_core::Instant::at(mono), unix }
}

fn main() -> Result<(), String> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [dir, kernel] = &args[..] else { return Err("usage: nvmet DIRECTORY KERNEL".into()) };
    let kernel: Release = kernel.parse().map_err(|why: UnknownRelease| why.to_string())?;

    let mut tree = Tree::new(Owner::default(), 4096, now(Duration::ZERO));
    tree.set_order(kernel.order());
    let groups =
        vec![("subsystems", NewDirectory::plain(&SUBSYSTEMS)), ("hosts", NewDirectory::plain(&HOSTS))];
    let added = tree.add(ItemId::ROOT, "nvmet", &NewDirectory { kind: &NVMET, groups }, now(Duration::ZERO));
    added.map_err(|refusal| refusal.to_string())?;
    tree.take_changes();

    let state = Mutex::new((tree, Nvmet::default()));
    let server = Arc::new(Server { state, start: Instant::now(), mounted: Mutex::default() });
    let (end, ended) = mpsc::channel::<()>();
    let options = Options { allow_other: true };
    let done = Box::new(move |_| drop(end));
    let dir = File::open(dir).map_err(|error| format!("{dir}: {error}"))?;
    let mounted = mount(dir.as_fd(), View::Config, server.clone(), &options, |_| {}, done);
    *server.mounted.lock() = Some(mounted.map_err(|error| error.to_string())?);

    // Block until the tree is unmounted. The callback `done` then drops the sender.
    let _ = ended.recv();
    // Drop the mount after releasing the lock, because unmounting may call the server.
    let mounted = server.mounted.lock().take();
    drop(mounted);
    Ok(())
}
