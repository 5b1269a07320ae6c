//! Directory types (`config_item_type`) and their attributes.

use alloc::vec::Vec;

/// A kind of directory (`config_item_type`). Kinds are statics and compared by address.
#[derive(Debug)]
pub struct ItemType {
    /// The name used in log messages, such as `cluster` or `node`.
    pub name: &'static str,
    /// Whether mkdir is allowed in the directory. mkdir calls [`make_item`](super::Subsystem::make_item),
    /// which stands for the kernel's `make_item` and `make_group`.
    pub makes: bool,
    /// Whether symlinks are allowed in the directory. Creating one calls
    /// [`Subsystem::allow_link`](super::Subsystem::allow_link).
    pub links: bool,
    /// The attributes, in order of declaration.
    pub attributes: &'static [Attribute],
}

impl ItemType {
    /// The attributes that mainline kernels have.
    pub(super) fn attributes_in_kernel(&self) -> &'static [Attribute] {
        let first_extra = self.attributes.iter().position(|attribute| attribute.mode & NOT_IN_KERNEL != 0);
        &self.attributes[..first_extra.unwrap_or(self.attributes.len())]
    }

    /// Whether both references point to the same static.
    pub fn ptr_eq(&'static self, other: &'static Self) -> bool {
        core::ptr::eq(self, other)
    }

    /// Number of the attribute called `name`.
    pub fn attribute_index(&self, name: &[u8]) -> Option<usize> {
        self.attributes.iter().position(|attribute| attribute.name.as_bytes() == name)
    }
}

/// A file of a directory (`configfs_attribute`).
#[derive(Debug)]
pub struct Attribute {
    /// File name.
    pub name: &'static str,
    /// The permission bits. As in configfs, an attribute without a read bit has no `show` callback, and one
    /// without a write bit has no `store` callback. This field also holds the flag that
    /// [`not_in_kernel`](Self::not_in_kernel) sets.
    pub mode: u16,
    /// Whether a write to the attribute can be deferred ([`Stored::Later`](super::Stored::Later)). Other
    /// calls must be able to proceed while such a write is pending.
    pub is_blocking: bool,
}

/// The flag in [`Attribute::mode`] for an attribute that mainline kernels lack. It is outside the range of
/// permission bits.
const NOT_IN_KERNEL: u16 = 1 << 15;

impl Attribute {
    /// Marks an attribute that mainline kernels lack, so that it is hidden in mainline mode. Such attributes
    /// must be declared last.
    #[must_use]
    pub const fn not_in_kernel(self) -> Self {
        Self { mode: self.mode | NOT_IN_KERNEL, ..self }
    }

    /// Returns `mode` without the `NOT_IN_KERNEL` flag.
    pub(super) fn permissions(&self) -> u16 {
        self.mode & !NOT_IN_KERNEL
    }

    /// A read-write attribute (0644) for which a write may take a long time.
    pub const fn blocking(name: &'static str) -> Self {
        Self { name, mode: 0o644, is_blocking: true }
    }

    /// A read-write attribute (0644).
    pub const fn read_write(name: &'static str) -> Self {
        Self { name, mode: 0o644, is_blocking: false }
    }

    /// A read-only attribute (0444).
    pub const fn read_only(name: &'static str) -> Self {
        Self { name, mode: 0o444, is_blocking: false }
    }
}

/// The description of a directory to create, with its default groups.
#[derive(Debug)]
pub struct NewDirectory {
    /// The directory's kind.
    pub kind: &'static ItemType,
    /// The subdirectories that are created with it (configfs default groups), in order of creation.
    pub groups: Vec<(&'static str, NewDirectory)>,
}

impl NewDirectory {
    /// A directory without default groups.
    pub const fn plain(kind: &'static ItemType) -> Self {
        Self { kind, groups: Vec::new() }
    }
}

/// Declares the attributes of a directory kind as an enum, with one variant per attribute.
///
/// The enum gets a constant `ATTRIBUTES`, which is the list for [`ItemType::attributes`]. It also gets a
/// function `at`, which maps an index in that list to a variant.
macro_rules! files {
    ($(#[$doc:meta])* $vis:vis enum $name:ident { $($variant:ident = $attribute:expr,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        $vis enum $name {
            $(#[allow(missing_docs, reason = "the file's name is its documentation")] $variant,)*
        }

        impl $name {
            /// The attributes, in order of declaration.
            $vis const ATTRIBUTES: &'static [$crate::tree::Attribute] = &[$($attribute,)*];

            /// The attribute with this index.
            $vis fn at(number: usize) -> Result<Self, $crate::error::Refusal> {
                const ALL: &[$name] = &[$($name::$variant,)*];
                ALL.get(number).copied().ok_or($crate::error::Refusal::Gone)
            }
        }
    };
}

/// Declares an enum with one variant for each directory kind of a view, so that the compiler flags every
/// `match` that misses a new kind.
///
/// It generates two functions. `kind` maps a variant to its directory kind. `of` maps a kind back to its
/// variant, and returns `None` for a kind that is declared elsewhere.
macro_rules! kinds {
    ($(#[$doc:meta])* $vis:vis enum $name:ident { $($variant:ident = $kind:expr,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        $vis enum $name {
            $($variant,)*
        }

        impl $name {
            $vis fn kind(self) -> &'static $crate::tree::ItemType {
                match self {
                    $(Self::$variant => {
                        static KIND: $crate::tree::ItemType = $kind;
                        &KIND
                    })*
                }
            }

            $vis fn of(kind: &'static $crate::tree::ItemType) -> Option<Self> {
                [$(Self::$variant,)*].into_iter().find(|variant| variant.kind().ptr_eq(kind))
            }
        }
    };
}

pub(crate) use files;
pub(crate) use kinds;
