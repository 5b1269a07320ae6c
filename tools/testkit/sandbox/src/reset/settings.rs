//! Finds the files in /proc/sys and /sys that have lost their original values.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::file_server::sysctl_overlay::originals_dir;
use crate::paths::{WRITTEN_SETTINGS, dir_entries};
use crate::support::errors::with_path;

/// The subdirectories of [`WRITTEN_SETTINGS`], and the directories whose values they hold.
const TREES: [(&str, &str); 2] = [("proc", "/proc/sys"), ("sys", "/sys")];

struct ChangedSetting {
    path: PathBuf,
    original: Vec<u8>,
    current: Vec<u8>,
    /// Whether the kernel stores the value, because it belongs to one of the sandbox's namespaces.
    is_in_kernel: bool,
}

fn changed_settings() -> io::Result<Vec<ChangedSetting>> {
    let mut changed = Vec::new();
    for (name, tree) in TREES {
        let kept = Path::new(WRITTEN_SETTINGS).join(name);
        let originals = originals_dir(&kept);

        let mut remaining = vec![PathBuf::new()];
        while let Some(dir) = remaining.pop() {
            for entry in dir_entries(&originals.join(&dir)) {
                let relative = dir.join(entry.file_name());
                if entry.file_type()?.is_dir() {
                    remaining.push(relative);
                    continue;
                }

                // A setting disappears with its network interface.
                let path = Path::new(tree).join(&relative);
                let Ok(current) = fs::read(&path) else { continue };
                let original = fs::read(entry.path())?;
                if current != original {
                    let is_in_kernel = !kept.join(relative).exists();
                    changed.push(ChangedSetting { path, original, current, is_in_kernel });
                }
            }
        }
    }
    Ok(changed)
}

/// One line for each changed setting, with its present value.
pub(super) fn changes() -> io::Result<Vec<String>> {
    let describe = |setting: ChangedSetting| {
        format!("{} {}", setting.path.display(), setting.current.trim_ascii().escape_ascii())
    };
    Ok(changed_settings()?.into_iter().map(describe).collect())
}

/// Writes back the values that the kernel stores. The others are restored with the files in [`WRITTEN_SETTINGS`].
pub(super) fn restore_in_kernel() -> io::Result<()> {
    for ChangedSetting { path, original, is_in_kernel, .. } in changed_settings()? {
        if is_in_kernel {
            fs::write(&path, original).map_err(with_path(&path))?;
        }
    }
    Ok(())
}
