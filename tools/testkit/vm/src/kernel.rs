//! A kernel image and its modules, and their preparation for booting a guest.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::Stdio;

use rustix::fs::{MemfdFlags, memfd_create};
use uo2cb_sys::which;

use super::Error;

/// A kernel that is installed, extracted from packages, or built in a source tree. Its files are never
/// modified.
#[derive(Debug)]
pub struct Kernel {
    pub(super) release: String,
    pub(super) image: PathBuf,
    pub(super) modules: HashMap<String, PathBuf>,
    /// The built-in modules. `None` for a bare image, whose built-in modules are unknown.
    pub(super) built_in: Option<HashSet<String>>,
    /// The directory that corresponds to /lib/modules/RELEASE/kernel.
    pub(super) tree: Option<PathBuf>,
}

impl Kernel {
    /// Returns the entries of `modules` that the kernel has neither built in nor as a file.
    pub fn missing_modules<'a>(&self, modules: &[&'a str]) -> Vec<&'a str> {
        let has = |name: &str| {
            let name = normalize_module_name(name);
            self.modules.contains_key(&name) || self.built_in.as_ref().is_none_or(|all| all.contains(&name))
        };
        modules.iter().copied().filter(|name| !has(name)).collect()
    }

    /// The kernel release, as `uname -r` prints it.
    pub fn release(&self) -> &str {
        &self.release
    }

    /// Returns the names and contents of the `wanted` modules and their dependencies, in load order. Built-in
    /// modules are omitted.
    ///
    /// # Errors
    /// The kernel lacks a module, or a module cannot be read.
    pub fn modules<'a>(
        &self,
        wanted: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let mut loaded = Vec::new();
        for name in wanted {
            if !self.missing_modules(&[name]).is_empty() {
                return Err(Error::new(format!("kernel {} has no module {name}", self.release)));
            }
            self.load(&normalize_module_name(name), &mut loaded)?;
        }
        Ok(loaded)
    }

    fn load(&self, name: &str, loaded: &mut Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        // A dependency without a file is built into the kernel.
        let Some(path) = self.modules.get(name) else { return Ok(()) };
        if loaded.iter().any(|(known, _)| known == name) {
            return Ok(());
        }

        let mut content = decompress(fs::read(path)?)?;
        if content.len() > STRIP_THRESHOLD_BYTES {
            content = strip_debug_info(&content).unwrap_or(content);
        }
        for needed in dependencies(&content) {
            self.load(&needed, loaded)?;
        }
        loaded.push((name.to_owned(), content));
        Ok(())
    }

    /// Returns the kernel for QEMU to boot, as an in-memory file. The kernel is decompressed if it supports
    /// PVH boot, because an emulated CPU would take seconds to decompress it.
    ///
    /// # Errors
    /// The kernel cannot be read.
    pub fn bootable(&self) -> Result<File, Error> {
        let image = fs::read(&self.image)?;
        let kernel = payload(&image).and_then(|compressed| decompress(compressed).ok());
        let kernel = kernel.filter(|kernel| memchr::memmem::find(kernel, PVH_NOTE_HEADER).is_some());
        memfd_with(&kernel.unwrap_or(image))
    }
}

/// The header of the ELF note that holds the PVH entry point (`CONFIG_PVH`).
const PVH_NOTE_HEADER: &[u8] = b"\x04\0\0\0\x08\0\0\0\x12\0\0\0Xen\0";
/// Modules above this size consist mostly of debug information, as in a development kernel, and are stripped.
const STRIP_THRESHOLD_BYTES: usize = 4 << 20;

/// Needs strip(1), which is present wherever kernels are built.
fn strip_debug_info(module: &[u8]) -> Option<Vec<u8>> {
    let input = memfd_with(module).ok()?;
    let mut output = memfd_with(&[]).ok()?;
    let mut strip = which::command("strip");
    strip.args(["--strip-debug", "-o"]);
    for file in [&output, &input] {
        strip.arg(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
    }

    let stripped = strip.stderr(Stdio::null()).status().ok()?.success();
    let mut content = Vec::new();
    output.read_to_end(&mut content).ok()?;
    (stripped && !content.is_empty()).then_some(content)
}

/// Extracts the compressed kernel from a bzImage. See Documentation/arch/x86/boot.rst.
fn payload(image: &[u8]) -> Option<Vec<u8>> {
    let number = |at: usize| Some(u32::from_le_bytes(image.get(at..at + 4)?.try_into().ok()?) as usize);
    let begin = (usize::from(*image.get(0x1f1)?) + 1) * 512 + number(0x248)?;
    let compressed = image.get(begin..begin + number(0x24c)?)?;
    // The payload ends with four bytes that hold the uncompressed size. They are part of the gzip format, but
    // must be removed for the other formats.
    let size = if compressed.starts_with(GZIP_MAGIC) { 0 } else { 4 };
    Some(compressed[..compressed.len().checked_sub(size)?].to_vec())
}

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Decompresses xz, zstd or gzip data. Other data is returned unchanged.
fn decompress(content: Vec<u8>) -> Result<Vec<u8>, Error> {
    let tools = [("xz", &b"\xfd7zXZ"[..]), ("zstd", b"\x28\xb5\x2f\xfd"), ("gzip", GZIP_MAGIC)];
    let Some((tool, _)) = tools.iter().find(|(_, magic)| content.starts_with(magic)) else {
        return Ok(content);
    };
    let output = which::command(tool).arg("-dc").stdin(memfd_with(&content)?).output();
    let output = output.map_err(|error| Error::new(format!("cannot run {tool}: {error}")))?;
    if !output.status.success() {
        return Err(Error::new(format!("{tool}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(output.stdout)
}

pub(super) fn memfd_with(content: &[u8]) -> Result<File, Error> {
    let mut file = File::from(memfd_create("uo2cb", MemfdFlags::CLOEXEC).map_err(std::io::Error::from)?);
    file.write_all(content)?;
    file.rewind()?;
    Ok(file)
}

/// `-` and `_` are equivalent in module names.
pub(super) fn normalize_module_name(name: &str) -> String {
    name.replace('-', "_")
}

/// Returns a module's hard and soft dependencies from the NUL-separated entries of its `.modinfo` section.
fn dependencies(module: &[u8]) -> Vec<String> {
    let mut needed = Vec::new();
    for setting in module.split(|&byte| byte == 0) {
        let Ok(setting) = std::str::from_utf8(setting) else { continue };
        if let Some(names) = setting.strip_prefix("depends=") {
            needed.extend(names.split(',').map(normalize_module_name));
        } else if let Some(names) = setting.strip_prefix("softdep=pre:") {
            needed.extend(names.split_whitespace().map(normalize_module_name));
        }
    }
    needed
}
