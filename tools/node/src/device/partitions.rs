//! Reads MBR and GPT partition tables, to find the volumes on a whole disk.

use uo2cb_blockio::{Device as _, DirectFile, Kind, read_any};

const GPT_PROTECTIVE_TYPE: u8 = 0xee;
const EXTENDED_TYPES: [u8; 3] = [0x05, 0x0f, 0x85];
/// Linux's limit for one disk. It also ends a cycle of extended partitions.
const MAX_PARTITIONS: u64 = 256;

/// A used entry of an MBR, or of the table that precedes a logical partition.
struct Entry {
    kind: u8,
    first_sector: u64,
}

/// Returns whether the disk starts with an MBR partition table. An OCFS2 volume or a `uo2cb format` disk has
/// one only if it is left over from earlier use.
pub fn has_partitions(device: &DirectFile) -> bool {
    !read_table(device, 0).is_empty()
}

/// Returns the byte offset of each partition.
pub(super) fn offsets(device: &DirectFile) -> Vec<u64> {
    let info = device.info();
    let sector_bytes = if info.kind == Kind::File { 512 } else { u64::from(info.sector_bytes) };

    let mut sectors = Vec::new();
    for Entry { kind, first_sector } in read_table(device, 0) {
        if kind == GPT_PROTECTIVE_TYPE {
            sectors.extend(gpt_partitions(device, sector_bytes).unwrap_or_default());
        } else if EXTENDED_TYPES.contains(&kind) {
            sectors.extend(logical_partitions(device, sector_bytes, first_sector));
        } else {
            sectors.push(first_sector);
        }
    }

    let offsets = sectors.into_iter().map(|sector| sector.saturating_mul(sector_bytes));
    offsets.filter(|offset| (1..info.bytes).contains(offset)).collect()
}

/// Returns no entries unless there is a valid table at `offset`.
fn read_table(device: &DirectFile, offset: u64) -> Vec<Entry> {
    let Some(sector) = read::<512>(device, offset) else { return Vec::new() };
    // The table has four entries of 16 bytes. In an entry, the boot flag (0x80 or 0) is at offset 0, the type
    // at offset 4, the first sector at offset 8 and the length at offset 12.
    let (entries, signature) = sector[446..].split_at(64);
    let entries = entries.chunks_exact(16);
    if signature != [0x55, 0xaa] || entries.clone().any(|entry| entry[0] & 0x7f != 0) {
        return Vec::new();
    }

    let used = entries.filter(|entry| entry[4] != 0 && little_endian(&entry[12..]) != 0);
    used.map(|entry| Entry { kind: entry[4], first_sector: little_endian(&entry[8..12]) }).collect()
}

/// Follows the chain of tables in the extended partition that starts at the sector `extended`.
fn logical_partitions(device: &DirectFile, sector_bytes: u64, extended: u64) -> Vec<u64> {
    let mut sectors = Vec::new();
    let mut next_table = Some(extended);
    for _ in 0..MAX_PARTITIONS {
        let Some(table) = next_table.take() else { break };
        for entry in read_table(device, table * sector_bytes) {
            if EXTENDED_TYPES.contains(&entry.kind) {
                next_table = Some(extended + entry.first_sector);
            } else {
                sectors.push(table + entry.first_sector);
            }
        }
    }
    sectors
}

/// Returns the first sector of each GPT entry, which is 0 for an unused entry.
fn gpt_partitions(device: &DirectFile, sector_bytes: u64) -> Option<Vec<u64>> {
    let header = read::<88>(device, sector_bytes).filter(|header| header.starts_with(b"EFI PART"))?;
    let table = little_endian(&header[72..80]).checked_mul(sector_bytes)?;
    let count = little_endian(&header[80..84]).min(MAX_PARTITIONS);
    let entry_bytes = little_endian(&header[84..88]);

    let entries = (0..count).map_while(|index| read::<40>(device, table.checked_add(index * entry_bytes)?));
    Some(entries.map(|entry| little_endian(&entry[32..])).collect())
}

fn read<const BYTES: usize>(device: &DirectFile, offset: u64) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let is_complete = offset < device.info().bytes && read_any(device, offset, &mut bytes) == Ok(BYTES);
    is_complete.then_some(bytes)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
