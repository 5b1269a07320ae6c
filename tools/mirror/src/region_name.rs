//! Tells whether a region is named after a volume.

use uo2cb_node::device::ocfs2::Uuid;

/// What a region's name says about its volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RegionName {
    /// The name under which the kernel and ocfs2-tools look for a volume's region, its lock domain and its semaphores.
    Volume,
    /// This UUID, but with lowercase letters or dashes.
    Misspelled(Uuid),
    Other,
}

impl RegionName {
    pub(super) fn of(name: &str) -> Self {
        match name.parse::<Uuid>() {
            Ok(uuid) if uuid.to_string() == name => Self::Volume,
            Ok(uuid) => Self::Misspelled(uuid),
            Err(()) => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uppercase_digits_without_dashes_name_a_volume() {
        let misspelled = RegionName::Misspelled(Uuid([0xab; 16]));
        for (name, expected) in [
            ("ABABABABABABABABABABABABABABABAB", RegionName::Volume),
            ("11111111111111111111111111111111", RegionName::Volume),
            ("abababababababababababababababab", misspelled),
            ("ABABABABABABABABABABABABABABABAb", misspelled),
            ("ABABABAB-ABAB-ABAB-ABAB-ABABABABABAB", misspelled),
            ("ABAB", RegionName::Other),
        ] {
            assert_eq!(RegionName::of(name), expected, "{name}");
        }
    }
}
