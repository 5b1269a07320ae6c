//! Copies programs from the host into guests.

use std::path::{Path, PathBuf};
use std::process::Command;

use uo2cb_vm::Initramfs;

use super::Error;
use crate::host_programs::output;

/// A host program to install in a guest, along with its shared libraries. Copying both from the host avoids a
/// second build for guests.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    pub(super) name: String,
    /// The size and modification time of the file. A guest snapshot is out of date if it contains a different
    /// version of the program.
    pub(super) version: String,
}

impl Program {
    /// Describes the host program at `path`, to be installed as `name` in guests. The file's content is read
    /// later, and only if a guest has to boot.
    pub fn read(path: &Path, name: &str) -> Result<Self, Error> {
        let file = path.metadata().map_err(|error| format!("{}: {error}", path.display()))?;
        let version = format!("{} {:?}", file.len(), file.modified()?);
        Ok(Self { path: path.to_owned(), name: name.to_owned(), version })
    }

    /// Adds the program without its debug information.
    pub(super) fn add_to(&self, image: &mut Initramfs) -> Result<(), Error> {
        let stripped = tempfile::NamedTempFile::new()?.into_temp_path();
        output(Command::new("strip").arg("-o").arg(&stripped).arg(&self.path))?;
        image.file(&format!("bin/{}", self.name), 0o755, &std::fs::read(&stripped)?);
        Ok(())
    }

    /// The absolute paths of the program's shared libraries and loader.
    pub(super) fn libraries(&self) -> Result<Vec<String>, Error> {
        // Lines are `NAME => PATH (ADDRESS)`, or `PATH (ADDRESS)` for the loader. Ignore the exit status,
        // because ldd fails for a static program.
        let libraries = Command::new("ldd").arg(&self.path).output()?;
        let libraries = String::from_utf8_lossy(&libraries.stdout);
        Ok(libraries.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect())
    }
}
