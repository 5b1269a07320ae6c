//! Tests of the rules of configfs and sysfs that hold for every subsystem.

use core::time::Duration;

use super::*;
use crate::call_context::Call;
use crate::testing::{Harness, WALL_CLOCK_START};
use crate::{Timestamp, View};

const PORT: &str = "cluster/c/node/n1/ipv4_port";

/// No directory of o2cb has a write-only attribute, or allows both mkdir and symlinks.
static GROUP: ItemType = ItemType {
    name: "group",
    makes: true,
    links: true,
    attributes: &[Attribute { name: "write_only", mode: 0o200, is_blocking: false }],
};

/// A subsystem that accepts every call and defers every removal, so that only the tree rejects calls.
struct Permissive;

impl Subsystem for Permissive {
    fn make_item(
        &mut self,
        _: &Context<'_>,
        _: ItemId,
        _: &Name,
        _: ItemId,
    ) -> Result<NewDirectory, Refusal> {
        Ok(NewDirectory::plain(&GROUP))
    }

    fn defer_removal(&mut self, _: &Context<'_>, _: ItemId) -> bool {
        true
    }

    fn drop_item(&mut self, _: &Context<'_>, _: ItemId) {}

    fn show(&mut self, _: &Context<'_>, _: ItemId, _: usize, _: &mut Vec<u8>) -> Result<(), Refusal> {
        Ok(())
    }

    fn store(&mut self, _: &Context<'_>, _: ItemId, _: usize, _: &[u8]) -> Result<Stored, Refusal> {
        Ok(Stored::Done)
    }

    fn allow_link(&mut self, _: &Context<'_>, _: ItemId, _: ItemId) -> Result<(), Refusal> {
        Ok(())
    }

    fn drop_link(&mut self, _: &Context<'_>, _: ItemId, _: ItemId) {}
}

/// Returns a tree with one built-in group, and the id of that group.
fn tree_with_group() -> (Tree, ItemId) {
    let mut tree = Tree::new(Owner::default(), 4096, Now::default());
    let group = tree.add(ItemId::ROOT, "group", &NewDirectory::plain(&GROUP), Now::default()).unwrap();
    (tree, group)
}

fn apply(tree: &mut Tree, op: &Op<'_>) -> Outcome {
    tree.apply(&mut Permissive, Call::internal(Now::default()), op)
}

/// Returns a tree with one built-in group, the id of that group, and the id of an item whose rmdir is deferred.
fn tree_with_pending_removal() -> (Tree, ItemId, ItemId) {
    let (mut tree, group) = tree_with_group();
    apply(&mut tree, &Op::Mkdir { dir: group, name: b"item" });
    let Outcome::Removing(item) = apply(&mut tree, &Op::Rmdir { dir: group, name: b"item" }) else {
        panic!()
    };
    (tree, group, item)
}

fn chmod(mode: u16) -> SetAttr {
    SetAttr { mode: Some(mode), ..SetAttr::default() }
}

fn meta(harness: &Harness, path: &str) -> Meta {
    let object = harness.find(View::Config, path).unwrap();
    harness.engine.tree(View::Config).attr(object).unwrap().meta
}

/// The wall-clock time, `secs` seconds after the start of the harness.
fn timestamp(secs: u64) -> Timestamp {
    (WALL_CLOCK_START + Duration::from_secs(secs)).into()
}

#[test]
fn item_that_is_being_removed_gets_no_new_entries_or_links() {
    let (mut tree, group, item) = tree_with_pending_removal();

    for (op, refusal) in [
        (Op::Mkdir { dir: item, name: b"new" }, Refusal::BeingRemoved),
        (Op::Symlink { dir: item, name: b"new", target: Ok(Object::Dir(group)) }, Refusal::BeingRemoved),
        (Op::Symlink { dir: group, name: b"new", target: Ok(Object::Dir(item)) }, Refusal::TargetMissing),
    ] {
        assert_eq!(apply(&mut tree, &op), Outcome::Ready(Err(refusal)), "{op:?}");
    }
}

#[test]
fn item_that_is_being_removed_cannot_be_pinned() {
    let (mut tree, _, item) = tree_with_pending_removal();

    assert_eq!(tree.depend(item), Err(Refusal::BeingRemoved));
    assert_eq!(tree.dependents(item), 0);
}

#[test]
fn attribute_without_a_show_method_cannot_be_read_even_after_chmod() {
    let (mut tree, item) = tree_with_group();

    apply(&mut tree, &Op::SetAttr(Object::Attribute(item, 0), chmod(0o644)));

    for op in [Op::Open { item, attribute: 0, read: true, write: false }, Op::Show { item, attribute: 0 }] {
        assert_eq!(apply(&mut tree, &op), Outcome::Ready(Err(Refusal::WriteOnly)), "{op:?}");
    }
}

/// The mode bits also apply to root. sysfs does not check for a store method until the write.
#[test]
fn open_needs_the_mode_bit_and_in_configfs_also_the_store_method() {
    let no_store_method = "cluster/heartbeat_available_modes";
    for (view, path, mode, for_reading, for_writing) in [
        (View::Config, PORT, 0o644, Ok(()), Ok(())),
        (View::Config, PORT, 0o444, Ok(()), Err(Refusal::ReadOnly)),
        (View::Config, PORT, 0o200, Err(Refusal::WriteOnly), Ok(())),
        (View::Config, no_store_method, 0o644, Ok(()), Err(Refusal::ReadOnly)),
        (View::Sysfs, "fs/o2cb/interface_revision", 0o644, Ok(()), Ok(())),
    ] {
        let mut harness = Harness::user();
        let (item, attribute) = harness.attribute(view, path);

        harness.tree(view, Op::SetAttr(Object::Attribute(item, attribute), chmod(mode))).unwrap();

        let tree = harness.engine.tree(view);
        assert_eq!(tree.may_open(item, attribute, true, false), for_reading, "{path} {mode:o}");
        assert_eq!(tree.may_open(item, attribute, false, true), for_writing, "{path} {mode:o}");
    }
}

#[test]
fn sysfs_rejects_mkdir_without_checking_the_length_of_the_name() {
    let mut harness = Harness::new();
    let mkdir = Op::Mkdir { dir: ItemId::ROOT, name: &[b'x'; 256] };

    assert_eq!(harness.tree(View::Config, mkdir.clone()), Err(Refusal::NameTooLong));
    assert_eq!(harness.tree(View::Sysfs, mkdir), Err(Refusal::MkdirNotAllowed));
}

#[test]
fn lookup_accepts_a_name_of_at_most_255_bytes() {
    let (mut tree, dir) = tree_with_group();

    for (length, refusal) in [(255, Refusal::NoSuchEntry), (256, Refusal::NameTooLong)] {
        let lookup = Op::Lookup { dir, name: &[b'x'; 256][..length] };
        assert_eq!(apply(&mut tree, &lookup), Outcome::Ready(Err(refusal)), "{length}");
    }
}

#[test]
fn directory_without_links_rejects_a_symlink_before_its_target_is_resolved() {
    let mut harness = Harness::user();

    assert_eq!(harness.link("missing", "cluster/c/node/link"), Err(Refusal::NoLinksHere));
    assert_eq!(harness.link("missing", "cluster/c/heartbeat/R/link"), Err(Refusal::TargetMissing));
}

#[test]
fn errors_about_the_name_precede_the_rejection_of_rename_and_create() {
    let mut harness = Harness::user();

    for (call, path, refusal) in [
        (Forbidden::Rename, "cluster/missing", Refusal::NoSuchEntry),
        (Forbidden::Rename, "cluster/c", Refusal::NoRename),
        (Forbidden::NewFile, "cluster/c", Refusal::NameExists),
        (Forbidden::NewFile, "cluster/missing", Refusal::NoNewFiles),
    ] {
        assert_eq!(harness.forbidden(path, call), refusal, "{call:?} {path}");
    }
}

#[test]
fn truncate_needs_an_attribute_and_a_size_below_2_gib() {
    let mut harness = Harness::user();

    for (path, size, refusal) in [
        ("cluster/c", 0, Some(Refusal::IsADirectory)),
        (PORT, (1 << 31) - 1, None),
        (PORT, 1 << 31, Some(Refusal::SizeTooBig)),
    ] {
        let result = harness.set_attr(path, SetAttr { size: Some(size), ..SetAttr::default() });
        assert_eq!(result.err(), refusal, "{path} {size}");
    }
}

/// The kernel allocates an attribute's inode metadata at the first change.
#[test]
fn only_the_first_chmod_of_an_attribute_sets_its_mtime() {
    let mut harness = Harness::user();

    harness.wait(1000);
    harness.set_attr(PORT, chmod(0o600)).unwrap();
    assert_eq!(meta(&harness, PORT).mtime, timestamp(1));

    harness.wait(1000);
    harness.set_attr(PORT, chmod(0o644)).unwrap();
    assert_eq!(meta(&harness, PORT).mtime, timestamp(1));
}

#[test]
fn truncate_sets_mtime_and_keeps_the_value() {
    let mut harness = Harness::user();
    // The first change sets all timestamps, whatever it changes.
    harness.set_attr(PORT, chmod(0o600)).unwrap();
    harness.wait(1000);

    harness.set_attr(PORT, SetAttr { size: Some(0), ..SetAttr::default() }).unwrap();

    assert_eq!(meta(&harness, PORT).mtime, timestamp(1));
    assert_eq!(harness.read(PORT), "7777\n");
}
