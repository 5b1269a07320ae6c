//! Builds the guest's initramfs, a cpio archive in the "newc" format.

use std::collections::BTreeSet;
use std::ffi::{CStr, c_int, c_void};
use std::{fs, io};

/// A kernel parameter that becomes an environment variable of /init. It points the dynamic loader to the
/// libraries in the initramfs. The loader's default search path differs between distributions.
pub(super) const LIBRARY_PATH: &str = "LD_LIBRARY_PATH=/lib";

/// An initramfs under construction. Parent directories are added automatically.
#[derive(Debug, Default)]
pub struct Initramfs {
    archive: Vec<u8>,
    directories: BTreeSet<String>,
    entries: u32,
}

impl Initramfs {
    /// Adds a file.
    ///
    /// # Panics
    /// If the file is 4 GiB or larger.
    pub fn file(&mut self, path: &str, mode: u32, content: &[u8]) {
        for (at, _) in path.match_indices('/') {
            if self.directories.insert(path[..at].to_owned()) {
                self.entry(&path[..at], 0o040_755, &[]);
            }
        }
        self.entry(path, 0o100_000 | mode, content);
    }

    /// Adds the running program as `/init`, with the libraries that it has mapped.
    pub(super) fn add_current_exe(&mut self) -> io::Result<()> {
        self.file("init", 0o755, &strip_unloaded_sections(fs::read("/proc/self/exe")?));
        for Library { path, is_loader } in libraries() {
            let name = path.rsplit('/').next().unwrap_or(&path);
            // The kernel opens the loader by its full path. The loader searches for the other libraries by name.
            let in_guest =
                if is_loader { path.trim_start_matches('/').into() } else { format!("lib/{name}") };
            let content =
                fs::read(&path).map_err(|error| io::Error::other(format!("cannot read {path}: {error}")))?;
            self.file(&in_guest, 0o755, &content);
        }
        Ok(())
    }

    /// Appends the trailer and returns the archive.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.entry("TRAILER!!!", 0, &[]);
        self.archive
    }

    /// Appends one entry: a header of thirteen 8-digit hexadecimal fields, then the name and the content,
    /// each padded to a multiple of four bytes.
    fn entry(&mut self, name: &str, mode: u32, content: &[u8]) {
        self.entries += 1;
        let size = u32::try_from(content.len()).expect("no file of a guest is as large as 4 GiB");
        let name_size = u32::try_from(name.len() + 1).expect("names are short");
        self.archive.extend_from_slice(b"070701");
        for number in [self.entries, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, name_size, 0] {
            self.archive.extend_from_slice(format!("{number:08X}").as_bytes());
        }
        self.archive.extend_from_slice(name.as_bytes());
        self.archive.push(0);
        self.pad();
        self.archive.extend_from_slice(content);
        self.pad();
    }

    fn pad(&mut self) {
        self.archive.resize(self.archive.len().next_multiple_of(4), 0);
    }
}

struct Library {
    /// The path that the loader opened, which ends in the name that the loader searches for. /proc/self/maps
    /// may show a different file name, because it resolves symlinks.
    path: String,
    is_loader: bool,
}

fn libraries() -> Vec<Library> {
    unsafe extern "C" fn add(info: *mut libc::dl_phdr_info, _size: usize, all: *mut c_void) -> c_int {
        // SAFETY: libc passes a valid entry whose name is a C string, and `all` is the vector below.
        let (info, path, all) =
            unsafe { (&*info, CStr::from_ptr((*info).dlpi_name), &mut *all.cast::<Vec<Library>>()) };
        // SAFETY: getauxval(3) takes no pointers.
        let is_loader = info.dlpi_addr == unsafe { libc::getauxval(libc::AT_BASE) };
        all.push(Library { path: path.to_string_lossy().into_owned(), is_loader });
        0
    }

    let mut all = Vec::<Library>::new();
    // SAFETY: the callback runs only during this call, while the vector is alive.
    unsafe { libc::dl_iterate_phdr(Some(add), (&raw mut all).cast()) };
    // The first entry is the program itself, and the vDSO has no path.
    all.into_iter().skip(1).filter(|library| library.path.contains('/')).collect()
}

/// Truncates an ELF executable after its last segment. This drops the section table and the debug
/// information, which may be most of the file.
fn strip_unloaded_sections(mut program: Vec<u8>) -> Vec<u8> {
    let number = |at: usize, size: usize| {
        let mut bytes = [0; 8];
        bytes[..size].copy_from_slice(program.get(at..at + size)?);
        usize::try_from(u64::from_le_bytes(bytes)).ok()
    };
    // Read `e_phoff`, `e_phentsize` and `e_phnum` from the ELF64 header.
    let end = || {
        let table = number(32, 8)?;
        let size = number(54, 2)?;
        let count = number(56, 2)?;
        let ends =
            (0..count).map(|at| Some(number(table + at * size + 8, 8)? + number(table + at * size + 32, 8)?));
        ends.collect::<Option<Vec<_>>>()?.into_iter().max().filter(|end| (64..=program.len()).contains(end))
    };

    if let Some(end) = end() {
        program.truncate(end);
        program[40..48].fill(0);
        program[60..64].fill(0);
    }
    program
}
