//! Finds the modules of an installed kernel. If several files have the same module name, one is chosen as
//! depmod.d(5) describes, so that a rebuilt module replaces the stock one.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use uo2cb_sys::escape::escape_path;

use super::Error;
use super::kernel::normalize_module_name;

/// The configuration directories of depmod. A file hides files of the same name in later directories.
const CONFIG_DIRS: [&str; 5] =
    ["etc/depmod.d", "run/depmod.d", "usr/local/lib/depmod.d", "usr/lib/depmod.d", "lib/depmod.d"];
/// In a search order, this keyword stands for all unlisted directories.
const OTHER_DIRS: &str = "built-in";
/// Breaks ties in depmod's search order, where depmod itself would choose arbitrarily. Earlier directories
/// win, so a rebuilt module is preferred to a stock one.
const TIE_BREAKERS: [&str; 3] = ["updates", "extra", "kernel"];
/// These symlinks lead to the kernel's source tree, so depmod does not search them.
const SKIPPED_DIRS: [&str; 2] = ["build", "source"];

/// The name of the module in this file, or `None` if it is not a plain or compressed module.
pub(super) fn module_name(path: &Path) -> Option<String> {
    let (name, suffix) = path.file_name()?.to_str()?.rsplit_once(".ko")?;
    matches!(suffix, "" | ".gz" | ".xz" | ".zst").then(|| normalize_module_name(name))
}

/// Maps the name of each module below `dir` to its file. If several files have the same name, the depmod
/// configuration decides. That configuration is read from below `root`, for the kernel `release`.
pub(super) fn installed_modules(
    root: &Path,
    dir: &Path,
    release: &str,
) -> Result<HashMap<String, PathBuf>, Error> {
    let order = SearchOrder::read(root, release);
    let mut files = Vec::new();
    collect(dir, &mut files)?;
    // Sorting by path puts NAME.ko before NAME.ko.xz. The second sort is stable, so it keeps that order.
    files.sort();
    files.sort_by_cached_key(|(name, path)| order.rank(name, path.strip_prefix(dir).unwrap_or(path)));
    // The best file for each name must be inserted into the map last, to replace the others.
    Ok(files.into_iter().rev().collect())
}

fn collect(dir: &Path, files: &mut Vec<(String, PathBuf)>) -> Result<(), Error> {
    let failed = |error| Error::new(format!("cannot list the modules in {}: {error}", escape_path(dir)));
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.is_file() {
            files.extend(module_name(&path).map(|name| (name, path)));
        } else if path.is_dir() && !SKIPPED_DIRS.iter().any(|name| path.ends_with(name)) {
            collect(&path, files)?;
        }
    }
    Ok(())
}

/// The `search` and `override` commands that apply to one kernel.
#[derive(Default)]
struct SearchOrder {
    dirs: Vec<String>,
    /// Module names, each with its preferred directory.
    overrides: Vec<(String, String)>,
}

impl SearchOrder {
    fn read(root: &Path, release: &str) -> Self {
        let entries =
            CONFIG_DIRS.iter().rev().flat_map(|dir| fs::read_dir(root.join(dir))).flatten().flatten();
        let files: BTreeMap<_, _> = entries.map(|entry| (entry.file_name(), entry.path())).collect();
        let files = files.values().filter(|path| path.extension().is_some_and(|suffix| suffix == "conf"));

        let mut order = Self::default();
        for text in files.flat_map(fs::read_to_string) {
            for line in text.replace("\\\n", "").lines() {
                match line.split_whitespace().collect::<Vec<_>>()[..] {
                    ["search", ref dirs @ ..] => order.dirs.extend(dirs.iter().map(|&dir| dir.into())),
                    ["override", name, version, dir] if version == "*" || version == release => {
                        order.overrides.push((normalize_module_name(name), dir.into()));
                    }
                    _ => {}
                }
            }
        }

        if order.dirs.is_empty() {
            order.dirs = vec!["updates".into(), OTHER_DIRS.into()];
        }
        order
    }

    /// The file with the lowest rank wins. `path` is relative to the module directory.
    fn rank(&self, name: &str, path: &Path) -> (bool, usize, usize) {
        let is_override = self.overrides.iter().any(|(module, dir)| module == name && path.starts_with(dir));
        let position = self.dirs.iter().position(|dir| path.starts_with(dir));
        let position = position.or_else(|| self.dirs.iter().position(|dir| dir == OTHER_DIRS));
        let tie_breaker = TIE_BREAKERS.iter().position(|dir| path.starts_with(dir));
        (!is_override, position.unwrap_or(usize::MAX), tie_breaker.unwrap_or(usize::MAX))
    }
}
