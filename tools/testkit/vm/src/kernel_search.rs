//! Finds kernels that are installed, extracted from packages, built in a source tree, or given as a bare
//! image.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use uo2cb_sys::escape::{escape_path, strip_errno};

use super::module_search::{installed_modules, module_name};
use super::qemu::REQUIRED_MODULES;
use super::{Error, Kernel};

/// The directories that hold one module directory per kernel release. Some distributions also put the kernel
/// image into the module directory, as `vmlinuz`.
const MODULE_DIRS: [&str; 2] = ["lib/modules", "usr/lib/modules"];
/// The paths of the release file and the image in a kernel build tree.
const RELEASE_FILE: &str = "include/config/kernel.release";
const IMAGE_FILE: &str = "arch/x86/boot/bzImage";
const KCONFIG_OPTIONS: [(&str, &str); 13] = [
    ("virtio_pci", "VIRTIO_PCI"),
    ("virtio_console", "VIRTIO_CONSOLE"),
    ("virtio_blk", "VIRTIO_BLK"),
    ("virtio_net", "VIRTIO_NET"),
    ("9p", "9P_FS"),
    ("9pnet_virtio", "NET_9P_VIRTIO"),
    ("overlay", "OVERLAY_FS"),
    ("configfs", "CONFIGFS_FS"),
    ("fuse", "FUSE_FS"),
    ("loop", "BLK_DEV_LOOP"),
    ("ocfs2", "OCFS2_FS"),
    ("ocfs2_stack_o2cb", "OCFS2_FS_O2CB"),
    ("ocfs2_dlmfs", "OCFS2_FS_O2CB"),
];

impl Kernel {
    /// Searches below `root`, and returns the newest readable kernel that has modules. Pass `/` for the
    /// host's kernels. `root` may also be a kernel build tree or an image.
    ///
    /// # Errors
    /// No kernel is usable. The message lists what was found.
    pub fn below(root: &Path) -> Result<Self, Error> {
        Self::newest(&[root.into()], &[])
    }

    /// Returns the newest kernel below any of `roots` that can run a VM and has all the `modules`.
    ///
    /// # Errors
    /// No kernel is usable. The message lists each kernel that was found and what it lacks.
    pub fn for_machines(roots: &[PathBuf], modules: &[&str]) -> Result<Self, Error> {
        Self::newest(roots, &[&REQUIRED_MODULES, modules].concat())
    }

    /// Returns the kernel build tree that contains `dir`, which may be `dir` itself.
    pub fn built_around(dir: &Path) -> Option<&Path> {
        dir.ancestors().find(|dir| dir.join(RELEASE_FILE).exists())
    }

    fn newest(roots: &[PathBuf], modules: &[&str]) -> Result<Self, Error> {
        let mut found: Vec<_> = roots
            .iter()
            .flat_map(|root| releases(root).into_iter().map(move |release| (root, release)))
            .collect();
        found.sort_by_key(|(_, release)| Reverse(version_key(release)));

        let mut rejected = Vec::new();
        for (root, release) in found {
            let found = if root.is_file() {
                Self::from_image(root, release)
            } else if root.join(RELEASE_FILE).exists() {
                Self::from_build_tree(root)
            } else {
                Self::installed(root, release)
            };
            rejected.push(match found {
                Ok(kernel) => match kernel.missing_modules(modules) {
                    missing if missing.is_empty() => return Ok(kernel),
                    missing => kernel.describe_missing(&missing),
                },
                Err(error) => error.to_string(),
            });
        }

        let roots: Vec<_> = roots.iter().map(|root| escape_path(root)).collect();
        let roots = roots.join(" and ");
        Err(Error::new(if rejected.is_empty() {
            format!("no kernel found in {roots}")
        } else {
            format!("no usable kernel in {roots}: {}", rejected.join("; "))
        }))
    }

    /// For a build tree, the message also names the Kconfig options to enable.
    fn describe_missing(&self, missing: &[&str]) -> String {
        let text = format!("{} lacks {}", escape_path(&self.image), missing.join(", "));
        if !self.tree.as_ref().is_some_and(|tree| tree.join(RELEASE_FILE).exists()) {
            return text;
        }
        let setting = |name: &&str| KCONFIG_OPTIONS.iter().find(|(module, _)| module == name);
        let settings: BTreeSet<_> = missing.iter().filter_map(setting).map(|(_, name)| name).collect();
        let settings: Vec<_> = settings.into_iter().map(|name| format!("CONFIG_{name}")).collect();
        format!("{text}; enable {} and run make", settings.join(", "))
    }

    fn from_build_tree(dir: &Path) -> Result<Self, Error> {
        let release = fs::read_to_string(dir.join(RELEASE_FILE))?.trim().to_owned();
        let image = dir.join(IMAGE_FILE);
        if !image.exists() {
            return Err(Error::new(format!("{} has not been built; run make", escape_path(&image))));
        }

        // A line of `modules.order` looks like `fs/ocfs2/ocfs2.o` or `fs/ocfs2/ocfs2.ko`. Old kernels prefix
        // every line with `kernel/`. The source tree also has a real directory named `kernel`, so try each
        // path both with and without the prefix.
        let path = |line: &str| {
            let candidates = [Some(line), line.strip_prefix("kernel/")].into_iter().flatten();
            candidates.map(|name| dir.join(name).with_extension("ko")).find(|path| path.exists())
        };
        let order = fs::read_to_string(dir.join("modules.order")).unwrap_or_default();
        let modules = order.lines().filter_map(path).filter_map(|path| Some((module_name(&path)?, path)));
        let modules = modules.collect();
        Ok(Self { image, release, modules, built_in: Some(built_in_modules(dir)), tree: Some(dir.into()) })
    }

    /// The modules are searched for in the image's build tree, in the extracted package that contains the
    /// image, and on the host. If no modules are found, all are assumed to be built in.
    fn from_image(image: &Path, release: String) -> Result<Self, Error> {
        let path = fs::canonicalize(image)?;
        if let Some(dir) = Self::built_around(&path) {
            let own = [dir.join(IMAGE_FILE), dir.join("vmlinux")];
            if own.iter().any(|own| fs::canonicalize(own).is_ok_and(|own| own == path)) {
                return Self::from_build_tree(dir);
            }
        }

        // A package has its image in boot/ or in its module directory.
        let is_package = |root: &&Path| MODULE_DIRS.iter().any(|dir| path.starts_with(root.join(dir)));
        let package = path.ancestors().filter(is_package).last().or(path.ancestors().nth(2));
        let roots = [package, Some(Path::new("/"))];
        let installed = |root: &Path| Self::installed(root, release.clone()).ok();
        Ok(match roots.into_iter().flatten().find_map(installed) {
            Some(kernel) => Self { image: image.into(), ..kernel },
            None => {
                Self { image: image.into(), release, modules: HashMap::new(), built_in: None, tree: None }
            }
        })
    }

    fn installed(root: &Path, release: String) -> Result<Self, Error> {
        let module_dirs = MODULE_DIRS.map(|path| root.join(path).join(&release));
        let images: Vec<_> = std::iter::once(root.join("boot").join(format!("vmlinuz-{release}")))
            .chain(module_dirs.iter().map(|path| path.join("vmlinuz")))
            .filter(|image| image.exists())
            .collect();
        let Some(image) = images.iter().find(|image| File::open(image).is_ok()).or(images.first()) else {
            return Err(Error::new(format!("{release} has modules, but no vmlinuz")));
        };
        File::open(image)
            .map_err(|error| Error::new(format!("{}: {}", escape_path(image), strip_errno(&error))))?;

        let has_modules =
            |dir: &&PathBuf| ["kernel", "updates", "extra"].iter().any(|name| dir.join(name).is_dir());
        let Some(module_dir) = module_dirs.iter().find(has_modules) else {
            return Err(Error::new(format!("{} has no modules", escape_path(image))));
        };
        let modules = installed_modules(root, module_dir, &release)?;
        let built_in = Some(built_in_modules(module_dir));
        Ok(Self { image: image.clone(), release, modules, built_in, tree: Some(module_dir.join("kernel")) })
    }
}

/// Returns the releases of all kernels at `root` that have an image or modules.
fn releases(root: &Path) -> BTreeSet<String> {
    if root.is_file() {
        return BTreeSet::from([release_in(root).unwrap_or_default()]);
    }
    if let Ok(release) = fs::read_to_string(root.join(RELEASE_FILE)) {
        return BTreeSet::from([release.trim().to_owned()]);
    }
    let names = |dir: &str| {
        let entries = fs::read_dir(root.join(dir)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    };
    let images = names("boot").filter_map(|name| Some(name.strip_prefix("vmlinuz-")?.to_owned()));
    images.chain(MODULE_DIRS.into_iter().flat_map(names)).collect()
}

fn release_in(image: &Path) -> Option<String> {
    let content = fs::read(image).ok()?;
    let text = if content.get(0x202..0x206) == Some(b"HdrS") {
        // See Documentation/arch/x86/boot.rst.
        let at = u16::from_le_bytes(content.get(0x20e..0x210)?.try_into().ok()?);
        content.get(usize::from(at) + 0x200..)?
    } else {
        const BANNER: &[u8] = b"Linux version ";
        let at = content.windows(BANNER.len()).position(|bytes| bytes == BANNER)?;
        &content[at + BANNER.len()..]
    };
    let end = text.iter().position(|byte| matches!(byte, 0 | b' '))?;
    String::from_utf8(text[..end].to_vec()).ok()
}

/// The sort key of a kernel release: its upstream version, its release candidate number (`u64::MAX` for a
/// final release), and the distribution's numbers.
fn version_key(release: &str) -> (Vec<u64>, u64, Vec<u64>) {
    let numbers = |text: &str| -> Vec<u64> {
        text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
    };
    let end = release.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(release.len());
    let (upstream, suffix) = release.split_at(end);
    let mut upstream = numbers(upstream);
    // 7.2 is the same as 7.2.0.
    upstream.resize(upstream.len().max(3), 0);

    let candidate = suffix.match_indices("rc").find_map(|(at, _)| {
        let is_in_word = suffix[..at].ends_with(|letter: char| letter.is_ascii_alphabetic());
        let number = suffix[at + 2..].split(|letter: char| !letter.is_ascii_digit()).next()?;
        if is_in_word { None } else { number.parse().ok() }
    });
    (upstream, candidate.unwrap_or(u64::MAX), numbers(suffix))
}

fn built_in_modules(dir: &Path) -> HashSet<String> {
    let list = fs::read_to_string(dir.join("modules.builtin")).unwrap_or_default();
    list.lines().filter_map(|line| module_name(Path::new(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_is_found_where_it_was_built() {
        let missing = "fs/ocfs2/ocfs2_stack_o2cb.ko";
        let here =
            root(&[IMAGE_FILE, RELEASE_FILE, "fs/ocfs2/ocfs2.ko", "fs/overlayfs/overlay.ko", "fs/ocfs2/x"]);
        let write = |name: &str, text: &str| fs::write(here.path().join(name), text).unwrap();
        write(RELEASE_FILE, "6.1.195\n");
        let order = format!("kernel/fs/ocfs2/ocfs2.ko\nfs/overlayfs/overlay.o\n{missing}\n");
        write("modules.order", &order);
        let built_in = ["virtio_pci", "9p", "9pnet_virtio", "virtio_console", "configfs"];
        write("modules.builtin", &built_in.map(|name| format!("kernel/{name}.ko\n")).concat());

        let inner = here.path().join("fs/ocfs2");
        assert_eq!(Kernel::built_around(&inner), Some(here.path()));
        for path in [here.path().to_owned(), here.path().join(IMAGE_FILE)] {
            let kernel = Kernel::for_machines(std::slice::from_ref(&path), &["ocfs2"]).unwrap();
            assert_eq!(kernel.release(), "6.1.195");
            let wanted = ["ocfs2_stack_o2cb", "fuse"];
            let message = Kernel::for_machines(&[path], &wanted).unwrap_err().to_string();
            let expected =
                "lacks ocfs2_stack_o2cb, fuse; enable CONFIG_FUSE_FS, CONFIG_OCFS2_FS_O2CB and run make";
            assert!(message.ends_with(expected), "{message}");
        }

        fs::remove_file(here.path().join(IMAGE_FILE)).unwrap();
        let message = Kernel::below(here.path()).unwrap_err().to_string();
        assert!(message.ends_with("bzImage has not been built; run make"), "{message}");
    }

    #[test]
    fn modules_in_the_kernel_directory_of_a_build_tree_are_found() {
        let tree = root(&[IMAGE_FILE, RELEASE_FILE, "kernel/configs.ko"]);
        for line in ["kernel/configs.o", "kernel/configs.ko", "kernel/kernel/configs.ko"] {
            fs::write(tree.path().join("modules.order"), line).unwrap();
            let kernel = Kernel::below(tree.path()).unwrap();
            assert_eq!(kernel.modules.get("configs"), Some(&tree.path().join("kernel/configs.ko")), "{line}");
        }
    }

    #[test]
    fn rebuilt_modules_replace_stock_modules() {
        let files = "kernel/a.ko extra/a.ko updates/dkms/a.ko.zst \
                     kernel/b_b.ko extra/fs/b-b.ko.xz \
                     kernel/c.ko updates/c.ko.orig weak-updates/c.ko build/c.ko misc/c.ko \
                     kernel/d.ko.xz kernel/d.ko misc/e.ko.gz build/f.ko";
        let files: Vec<_> = files.split(' ').map(|file| format!("lib/modules/6.1/{file}")).collect();
        let others = ["boot/vmlinuz-6.1", "etc/depmod.d/order.conf", "lib/depmod.d/order.conf"];
        let here = root(&files.iter().map(String::as_str).chain(others).collect::<Vec<_>>());
        let dir = here.path().join("lib/modules/6.1");
        std::os::unix::fs::symlink("missing", dir.join("updates/d.ko")).unwrap();
        // This configuration must have no effect, because etc/depmod.d/order.conf has the same name and takes
        // precedence.
        fs::write(here.path().join("lib/depmod.d/order.conf"), "search kernel").unwrap();

        let chosen = |config: &str| {
            fs::write(here.path().join("etc/depmod.d/order.conf"), config).unwrap();
            let modules = std::collections::BTreeMap::from_iter(Kernel::below(here.path()).unwrap().modules);
            let paths = modules.values().map(|path| path.strip_prefix(&dir).unwrap().to_str().unwrap());
            paths.collect::<Vec<_>>().join(" ")
        };

        assert_eq!(
            chosen(""),
            "updates/dkms/a.ko.zst extra/fs/b-b.ko.xz kernel/c.ko kernel/d.ko misc/e.ko.gz"
        );
        let config =
            "# search build\nsearch misc \\\n extra built-in\noverride b-b * kernel\noverride a 5.0 kernel";
        assert_eq!(chosen(config), "extra/a.ko kernel/b_b.ko misc/c.ko kernel/d.ko misc/e.ko.gz");
    }

    #[test]
    fn releases_are_ordered_by_their_upstream_version_first() {
        let oldest_first = "6.1.0-9-amd64 6.1.0-10-amd64 6.9.12 6.12-rc2-amd64 6.12.0-0.rc3.32.fc42 6.12.0-rc10 \
                            6.12.0 6.12.0-src1 6.12.0-2-amd64 6.12.1-rc1 7.2+deb14-amd64 7.2.3+deb14-amd64";
        for pair in oldest_first.split(' ').collect::<Vec<_>>().windows(2) {
            assert!(version_key(pair[0]) < version_key(pair[1]), "{pair:?}");
        }
    }

    #[test]
    fn bare_image_is_assumed_to_have_everything_built_in() {
        let here = root(&["some/where/bzImage"]);
        let image = here.path().join("some/where/bzImage");
        write_image(&image);

        let kernel = Kernel::for_machines(&[image], &["ocfs2"]).unwrap();
        assert_eq!(kernel.release(), "9.9.9-x");
        assert_eq!(kernel.modules.len(), 0);
    }

    #[test]
    fn an_image_in_an_extracted_package_gets_its_modules() {
        for dir in MODULE_DIRS {
            let module = format!("{dir}/9.9.9-x/kernel/a.ko");
            for image in ["boot/vmlinuz-9.9.9-x", &format!("{dir}/9.9.9-x/vmlinuz")] {
                let here = root(&[image, &module]);
                write_image(&here.path().join(image));

                let kernel = Kernel::below(&here.path().join(image)).unwrap();
                assert!(kernel.modules.contains_key("a"), "{image}");
            }
        }
    }

    /// Writes the header of a bzImage of the release 9.9.9-x.
    fn write_image(path: &Path) {
        let mut content = vec![0; 0x400];
        content[0x202..0x206].copy_from_slice(b"HdrS");
        content[0x20e..0x210].copy_from_slice(&0x100_u16.to_le_bytes());
        content[0x300..0x30d].copy_from_slice(b"9.9.9-x (me@h");
        fs::write(path, content).unwrap();
    }

    fn root(files: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for file in files {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        root
    }

    fn modules(dir: &str) -> Vec<String> {
        REQUIRED_MODULES.iter().map(|name| format!("{dir}/kernel/{name}.ko.xz")).collect()
    }

    #[test]
    fn newest_kernel_with_the_required_modules_is_chosen() {
        let old = modules("lib/modules/6.9.0-2-amd64");
        let split = modules("usr/lib/modules/7.2+deb-amd64");
        let cloud =
            ["boot/vmlinuz-6.10.0-1-cloud-amd64", "lib/modules/6.10.0-1-cloud-amd64/kernel/virtio_pci.ko"];
        let mut files = vec!["boot/vmlinuz-6.9.0-2-amd64", "boot/config-6.9.0-2-amd64", "boot/vmlinuz-7.3.0"];
        files.extend(old.iter().map(String::as_str).chain(cloud));
        let found = |root: &Path, modules: &[&str]| Kernel::for_machines(&[root.into()], modules);

        let here = root(&files);
        assert_eq!(found(here.path(), &[]).unwrap().release(), "6.9.0-2-amd64");
        let message = found(here.path(), &["ocfs2"]).unwrap_err().to_string();
        let expected = "no usable kernel in : /boot/vmlinuz-7.3.0 has no modules; /boot/vmlinuz-6.10.0-1-cloud-amd64 \
                        lacks 9p, 9pnet_virtio, overlay, virtio_console, configfs, ocfs2; /boot/vmlinuz-6.9.0-2-amd64 lacks ocfs2";
        assert_eq!(message.replace(here.path().to_str().unwrap(), ""), expected);

        // Modules alone are not a kernel. The image may be in the modules' directory, where some packages
        // install it.
        let mut files: Vec<_> = split.iter().map(String::as_str).collect();
        let without = root(&files);
        let message = found(without.path(), &[]).unwrap_err().to_string();
        assert!(message.ends_with("7.2+deb-amd64 has modules, but no vmlinuz"), "{message}");
        files.push("usr/lib/modules/7.2+deb-amd64/vmlinuz");
        let there = root(&files);
        let both = [here.path().into(), there.path().into()];
        assert_eq!(Kernel::for_machines(&both, &[]).unwrap().release(), "7.2+deb-amd64");

        let message = found(Path::new("/nowhere"), &[]).unwrap_err().to_string();
        assert!(message.contains("no kernel found in /nowhere"), "{message}");
    }
}
