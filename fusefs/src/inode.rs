//! Maps tree objects to inode numbers and back. Item IDs are never reused, so neither are inode numbers.

use uo2cb_core::ItemId;
use uo2cb_core::tree::Object;

/// The inode number that FUSE requires for the root.
pub(crate) const ROOT: u64 = 1;
/// The low byte of an inode number encodes the object type: 0 for a directory, this value for a symlink, and
/// any other value for an attribute.
const LINK_TAG: u64 = 0xff;

/// The inode number that stat(2) reports.
pub fn number(object: Object) -> u64 {
    match object {
        Object::Dir(ItemId::ROOT) => ROOT,
        Object::Dir(id) => id.0 << 8,
        Object::Attribute(id, attribute) => id.0 << 8 | (u64::from(attribute) + 1),
        Object::Link(id) => id.0 << 8 | LINK_TAG,
    }
}

/// A number that was never assigned yields an object that does not exist.
pub(crate) fn object(ino: u64) -> Object {
    if ino == ROOT {
        return Object::Dir(ItemId::ROOT);
    }
    let id = ItemId(ino >> 8);
    match ino & 0xff {
        0 => Object::Dir(id),
        LINK_TAG => Object::Link(id),
        attribute => Object::Attribute(id, attribute as u8 - 1),
    }
}

pub(crate) fn item(ino: u64) -> ItemId {
    match object(ino) {
        Object::Dir(id) | Object::Attribute(id, _) | Object::Link(id) => id,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inode_numbers_round_trip() {
        for object in [
            Object::Dir(ItemId::ROOT),
            Object::Dir(ItemId(1)),
            Object::Attribute(ItemId(1), 0),
            Object::Attribute(ItemId(7), 253),
            Object::Link(ItemId(u64::MAX >> 8)),
        ] {
            assert_eq!(super::object(number(object)), object);
            let (Object::Dir(id) | Object::Attribute(id, _) | Object::Link(id)) = object;
            assert_eq!(item(number(object)), id);
        }
    }
}
