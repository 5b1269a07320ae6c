//! Finds out where a block device keeps its data, without any I/O on it. Two paths to one disk have the same location.

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use super::state::Location;

const DM_CONTROL: &str = "/dev/mapper/control";
const DM_TABLE_STATUS: Opcode = opcode::read_write::<DmHeader>(0xfd, 12);
const DM_STATUS_TABLE_FLAG: u32 = 1 << 4;
const DM_BUFFER_FULL_FLAG: u32 = 1 << 8;
const SECTOR_BYTES: u64 = 512;
/// Ends the search in a stack of devices that changes meanwhile.
const MAX_LAYERS: usize = 16;

/// `struct dm_ioctl`
#[repr(C)]
struct DmHeader {
    version: [u32; 3],
    data_size: u32,
    data_start: u32,
    target_count: u32,
    open_count: i32,
    flags: u32,
    event_nr: u32,
    padding: u32,
    dev: u64,
    name: [u8; 128],
    uuid_and_data: [u8; 136],
}

/// The header, the first `struct dm_target_spec`, and that target's parameters.
#[repr(C)]
struct DmTable {
    header: DmHeader,
    extent_status_and_next: [u64; 3],
    target_type: [u8; 16],
    parameters: [u8; 4096],
}

/// What lies directly below a device.
enum Layer {
    /// The device of this sysfs directory, from this sector on.
    Device(PathBuf, u64),
    /// The disk or file with this identifier, from this sector on.
    Disk(String, u64),
}

/// Returns the location of the device of a sysfs directory, or `None` if it maps to nothing or has just disappeared.
pub(super) fn of(dir: &Path) -> Option<Location> {
    let mut dir = dir.to_owned();
    let mut start = 0;
    for _ in 0..MAX_LAYERS {
        match layer_below(&dir)? {
            Layer::Device(lower, offset) => {
                dir = lower;
                start += offset;
            }
            Layer::Disk(disk, offset) => return Some(Location { disk, start: start + offset }),
        }
    }
    None
}

fn layer_below(dir: &Path) -> Option<Layer> {
    if let Some(start) = number(dir, "start") {
        // The parent directory of a partition is its disk.
        return Some(Layer::Device(dir.join(".."), start));
    }
    if let Some(wwid) = text(dir, "wwid").or_else(|| text(dir, "device/wwid")) {
        return Some(Layer::Disk(format!("wwid {wwid}"), 0));
    }
    if let Some(file) = text(dir, "loop/backing_file").filter(|file| !file.ends_with(" (deleted)")) {
        return Some(below_loop_device(&file, number(dir, "loop/offset")?));
    }

    if let Some((target, parameters)) = text(dir, "dm/name").and_then(|name| single_dm_target(&name)) {
        match target.as_str() {
            "linear" | "flakey" => {
                let mut words = parameters.split(' ');
                return Some(Layer::Device(dir_of(words.next()?), words.next()?.parse().ok()?));
            }
            "multipath" => {
                let path = fs::read_dir(dir.join("slaves")).ok()?.next()?.ok()?;
                return Some(Layer::Device(path.path(), 0));
            }
            "error" => return None,
            _ => {}
        }
    }
    Some(Layer::Disk(format!("device {}", text(dir, "dev")?), 0))
}

fn below_loop_device(file: &str, offset: u64) -> Layer {
    if offset % SECTOR_BYTES != 0 {
        return Layer::Disk(format!("file {file} from byte {offset}"), 0);
    }

    // Outside /dev, stat(2) could hang.
    let metadata = if file.starts_with("/dev/") { fs::metadata(file).ok() } else { None };
    match metadata.filter(|metadata| metadata.file_type().is_block_device()) {
        Some(device) => {
            let number = format!("{}:{}", major(device.rdev()), minor(device.rdev()));
            Layer::Device(dir_of(&number), offset / SECTOR_BYTES)
        }
        None => Layer::Disk(format!("file {file}"), offset / SECTOR_BYTES),
    }
}

/// Returns the type and the parameters of a device mapper table that has one target. Works while it is suspended.
fn single_dm_target(name: &str) -> Option<(String, String)> {
    let header = DmHeader {
        version: [4, 0, 0],
        data_size: size_of::<DmTable>() as u32,
        data_start: size_of::<DmHeader>() as u32,
        target_count: 0,
        open_count: 0,
        flags: DM_STATUS_TABLE_FLAG,
        event_nr: 0,
        padding: 0,
        dev: 0,
        name: [0; 128],
        uuid_and_data: [0; 136],
    };
    let mut table =
        DmTable { header, extent_status_and_next: [0; 3], target_type: [0; 16], parameters: [0; 4096] };
    table.header.name.get_mut(..name.len())?.copy_from_slice(name.as_bytes());

    let control = File::open(DM_CONTROL).ok()?;
    // SAFETY: the ioctl accesses at most `data_size` bytes, and every bit pattern is a valid `DmTable`.
    unsafe { ioctl(&control, Updater::<DM_TABLE_STATUS, _>::new(&mut table)) }.ok()?;
    if table.header.target_count != 1 || table.header.flags & DM_BUFFER_FULL_FLAG != 0 {
        return None;
    }

    let string = |bytes| Some(std::ffi::CStr::from_bytes_until_nul(bytes).ok()?.to_str().ok()?.to_owned());
    Some((string(&table.target_type)?, string(&table.parameters)?))
}

/// `number` has the form `MAJOR:MINOR`.
fn dir_of(number: &str) -> PathBuf {
    Path::new("/sys/dev/block").join(number)
}

fn text(dir: &Path, file: &str) -> Option<String> {
    Some(fs::read_to_string(dir.join(file)).ok()?.trim().to_owned()).filter(|text| !text.is_empty())
}

pub(super) fn number(dir: &Path, file: &str) -> Option<u64> {
    text(dir, file)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_sectors_of_one_disk_have_the_same_location() {
        let sysfs = tempfile::tempdir().unwrap();
        for (file, value) in [
            ("sda/device/wwid", "naa.1"),
            ("sda/sda1/start", "2048"),
            ("sdb/device/wwid", "naa.1"),
            ("sdb/sdb1/start", "2048"),
            ("sdb/sdb2/start", "4096"),
            ("sdc/device/wwid", "naa.2"),
            ("vda/dev", "254:0"),
            ("vdb/dev", "254:16"),
        ] {
            let path = sysfs.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, value).unwrap();
        }
        let location = |device| of(&sysfs.path().join(device)).unwrap();

        assert_eq!(location("sda"), location("sdb"));
        assert_eq!(location("sda/sda1"), location("sdb/sdb1"));
        assert_ne!(location("sda/sda1"), location("sdb/sdb2"));
        assert_ne!(location("sda"), location("sdc"));
        assert_ne!(location("vda"), location("vdb"));
    }
}
