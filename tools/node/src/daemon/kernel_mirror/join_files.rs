//! Tells the Pacemaker resource agent which volumes cannot be mounted yet. The agent may have neither the `uo2cb`
//! command nor access to the control socket.
//!
//! A region has a file in [`DIR`] while the local node is linked and its volume is closed. The file contains the warnings.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

/// A host has at most one daemon with a kernel mirror.
pub(super) const DIR: &str = "/run/uo2cb-joining";

#[derive(Default)]
pub(super) struct JoinFiles {
    /// For each region in which the local node is linked, the text of its file, or `None` if it has no file.
    written: BTreeMap<String, Option<String>>,
}

impl JoinFiles {
    /// `regions` tells for each region in which the local node is linked whether its volume can be mounted.
    pub(super) fn update(&mut self, regions: &BTreeMap<String, bool>, warnings: &str) -> io::Result<()> {
        let unlinked: Vec<_> =
            self.written.keys().filter(|name| !regions.contains_key(*name)).cloned().collect();
        for name in unlinked {
            remove(&name)?;
            self.written.remove(&name);
        }

        for (name, is_mountable) in regions {
            let text = (!is_mountable).then(|| format!("{warnings}\n"));
            if self.written.get(name) == Some(&text) {
                continue;
            }

            match &text {
                Some(text) => {
                    fs::create_dir_all(DIR)?;
                    fs::write(Path::new(DIR).join(name), text)?;
                }
                // This also removes the file of a daemon that was killed.
                None => remove(name)?,
            }
            self.written.insert(name.clone(), text);
        }
        Ok(())
    }
}

fn remove(region: &str) -> io::Result<()> {
    match fs::remove_file(Path::new(DIR).join(region)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
