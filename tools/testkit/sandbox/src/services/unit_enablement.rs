//! Enables, disables and masks units, with the same symlinks in /etc that systemd and update-rc.d use.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use uo2cb_sys::error::CommandError;

use super::unit::{LOCAL_UNITS, Unit, file_names};

pub(super) const RUNLEVEL_DIRECTORIES: [&str; 4] = ["/etc/rc2.d", "/etc/rc3.d", "/etc/rc4.d", "/etc/rc5.d"];
/// Pairs of an `[Install]` key and a directory suffix. For example, enabling a unit with `WantedBy=X` creates
/// a symlink in `X.wants`.
const LINK_KINDS: [(&str, &str); 2] = [("WantedBy", ".wants"), ("RequiredBy", ".requires")];

/// The state that `systemctl is-enabled` prints.
pub(super) fn state(unit: &Unit) -> &'static str {
    let enabled = match unit.file {
        _ if unit.masked => return "masked",
        Some(_) if !unit_links(unit).is_empty() => true,
        Some(_) if unit.keys("Install").next().is_none() => return "static",
        Some(_) => false,
        None => RUNLEVEL_DIRECTORIES.iter().any(|directory| runlevel_link(unit, directory, 'S').is_some()),
    };
    if enabled { "enabled" } else { "disabled" }
}

/// The symlinks to `unit` in the `.wants` and `.requires` directories of other units.
fn unit_links(unit: &Unit) -> Vec<PathBuf> {
    let directories =
        file_names(LOCAL_UNITS).filter(|name| LINK_KINDS.iter().any(|(_, kind)| name.ends_with(kind)));
    let links = directories.map(|directory| Path::new(LOCAL_UNITS).join(directory).join(&unit.name));
    links.filter(|link| link.is_symlink()).collect()
}

/// The name of the init script's start (`S`) or kill (`K`) link, such as `S01o2cb`.
fn runlevel_link(unit: &Unit, directory: &str, kind: char) -> Option<String> {
    file_names(directory).find(|name| name.starts_with(kind) && name.get(3..) == Some(unit.base_name()))
}

fn create_link(target: &Path, link: &Path) -> Result<(), CommandError> {
    if let Some(parent) = link.parent() {
        fs::create_dir_all(parent).map_err(|error| CommandError::at(link, error))?;
    }
    match symlink(target, link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && link.is_symlink() => Ok(()),
        result => result.map_err(|error| CommandError::at(link, error)),
    }
}

pub(super) fn set_enabled(unit: &Unit, enabled: bool) -> Result<(), CommandError> {
    if !unit.exists() {
        return Err(unit.not_found(1));
    }
    if enabled && unit.masked {
        return Err(CommandError::new(format!("unit {} is masked; run `systemctl unmask` first", unit.name)));
    }

    if !enabled {
        for link in &unit_links(unit) {
            fs::remove_file(link).map_err(|error| CommandError::at(link, error))?;
        }
    } else if let Some(file) = &unit.file {
        if LINK_KINDS.iter().all(|(key, _)| unit.words(key).is_empty()) {
            return Err(CommandError::at(file, "cannot be enabled; add WantedBy= to its [Install] section"));
        }
        for (key, kind) in LINK_KINDS {
            for other in unit.words(key) {
                create_link(file, &Path::new(LOCAL_UNITS).join(format!("{other}{kind}")).join(&unit.name))?;
            }
        }
    }

    let Some(script) = &unit.script else { return Ok(()) };
    let (old, new) = if enabled { ('K', 'S') } else { ('S', 'K') };
    for directory in RUNLEVEL_DIRECTORIES {
        let path = |name: &str| Path::new(directory).join(name);
        if let Some(name) = runlevel_link(unit, directory, old) {
            let renamed = fs::rename(path(&name), path(&format!("{new}{}", &name[1..])));
            renamed.map_err(|error| CommandError::at(&path(&name), error))?;
        } else if enabled && runlevel_link(unit, directory, new).is_none() {
            create_link(script, &path(&format!("S01{}", unit.base_name())))?;
        }
    }
    Ok(())
}

pub(super) fn set_masked(unit: &Unit, masked: bool) -> Result<(), CommandError> {
    if masked == unit.masked {
        return Ok(());
    }

    let link = Path::new(LOCAL_UNITS).join(&unit.name);
    let failed = |error: io::Error| CommandError::at(&link, error);
    if masked {
        fs::create_dir_all(LOCAL_UNITS).map_err(failed)?;
        symlink("/dev/null", &link).map_err(failed)
    } else {
        fs::remove_file(&link).map_err(failed)
    }
}
