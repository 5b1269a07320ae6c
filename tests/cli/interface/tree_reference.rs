//! Compares docs/reference/configfs-tree.md with a mounted tree: the set of attributes, their modes, defaults and accepted
//! values, and the errno of each documented error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{io, thread};

use uo2cb_core::Errno;
use uo2cb_test_support::port::reserve;

use crate::common::{Subscriber, TestEnv, collapse_whitespace, require_fuse, until};

const PAGE: &str = include_str!("../../../docs/reference/configfs-tree.md");

/// A section of the page, and the directory that it describes.
struct Section {
    /// The beginning of the section's heading.
    title: &'static str,
    /// The directory that the section describes, relative to the parent of the three mount points. The page's
    /// placeholders `CLUSTER`, `NODE` and `REGION` are used as real names.
    dir: &'static str,
    /// The heartbeat methods that the section applies to.
    methods: &'static [&'static str],
}

const BOTH: &[&str] = &["disk", "user"];
const CLUSTER_DIR: &str = "config/cluster/CLUSTER";
const NODE_DIR: &str = "config/cluster/CLUSTER/node/NODE";
const REGION_DIR: &str = "config/cluster/CLUSTER/heartbeat/REGION";

const GENERAL: Section = Section { title: "General rules", dir: CLUSTER_DIR, methods: BOTH };
const SELECTION: Section = Section { title: "Heartbeat selection", dir: "config/cluster", methods: BOTH };
const CLUSTER: Section = Section { title: "Cluster", dir: CLUSTER_DIR, methods: BOTH };
const NODE: Section = Section { title: "Node", dir: NODE_DIR, methods: BOTH };
const SETTINGS: Section =
    Section { title: "Disk heartbeat settings", dir: "config/cluster/CLUSTER/heartbeat", methods: &["disk"] };
const DISK_REGION: Section = Section { title: "Disk heartbeat region", dir: REGION_DIR, methods: &["disk"] };
const USER_REGION: Section = Section { title: "User heartbeat region", dir: REGION_DIR, methods: &["user"] };
const SYSFS: Section = Section { title: "sysfs files", dir: "sys", methods: BOTH };
const DEBUGFS: Section = Section { title: "debugfs files", dir: "debug", methods: BOTH };
const SECTIONS: [Section; 9] =
    [GENERAL, SELECTION, CLUSTER, NODE, SETTINGS, DISK_REGION, USER_REGION, SYSFS, DEBUGFS];

impl Section {
    fn text(&self) -> &'static str {
        PAGE.split("\n## ").find(|text| text.starts_with(self.title)).unwrap()
    }

    /// Finds the table whose first column has this heading. Returns the cells of each row, with backticks
    /// removed.
    fn rows(&self, heading: &str) -> Vec<Vec<String>> {
        let table = self.text().split("\n\n").find(|block| block.starts_with(&format!("| {heading} |")));
        let cells = |row: &str| row.split('|').skip(1).map(|cell| cell.trim().replace('`', "")).collect();
        table.unwrap_or_default().lines().skip(2).map(cells).collect()
    }

    fn attributes(&self) -> Vec<AttributeRow> {
        let parse = |cells: Vec<String>| {
            let [name, mode, default, values, ..] = &cells[..] else { panic!("too few cells: {cells:?}") };
            AttributeRow {
                name: name.clone(),
                mode: mode.clone(),
                default: default.clone(),
                values: values.clone(),
            }
        };
        self.rows("Attribute").into_iter().map(parse).collect()
    }
}

/// A row of a section's table of attributes.
struct AttributeRow {
    name: String,
    mode: String,
    default: String,
    values: String,
}

/// A node with all three trees mounted, and with a cluster, a node and a region that have their default values.
struct Fixture {
    holders: Vec<Subscriber>,
    listeners: Vec<TcpListener>,
    starting: Vec<thread::JoinHandle<io::Result<()>>>,
    /// The base directory for relative paths in steps.
    dir: PathBuf,
    env: TestEnv,
}

impl Fixture {
    fn new(section: &Section, method: &str) -> Self {
        let env = TestEnv::new();
        env.create_dirs(&["sys", "debug"]);
        env.ok(&format!("mount config --sysfs sys --debugfs debug --heartbeat-mode {method}"));
        for dir in [CLUSTER_DIR, NODE_DIR, REGION_DIR] {
            fs::create_dir(env.path(dir)).unwrap();
        }
        let dir = env.path(section.dir);
        Self { holders: Vec::new(), listeners: Vec::new(), starting: Vec::new(), dir, env }
    }

    /// All steps but the last must succeed. Returns the result of the last step.
    fn run(&mut self, steps: &str) -> io::Result<()> {
        let (setup, last) = steps.rsplit_once("; ").unwrap_or(("", steps));
        for step in setup.split("; ").filter(|step| !step.is_empty()) {
            self.step(step).unwrap_or_else(|error| panic!("{steps}: {step}: {error}"));
        }
        self.step(last)
    }

    fn step(&mut self, step: &str) -> io::Result<()> {
        let at = |path: &str| self.dir.join(path);
        let node = self.env.path(NODE_DIR);
        let region = self.env.path(REGION_DIR);

        match step.split(' ').collect::<Vec<_>>()[..] {
            ["mkdir", path] => fs::create_dir(at(path)),
            ["exceed-global-regions"] => {
                fs::remove_dir(&region).unwrap();
                fs::write(region.with_file_name("mode"), "global").unwrap();
                for n in 0..32 {
                    fs::create_dir(region.with_file_name(format!("r{n}"))).unwrap();
                }
                fs::create_dir(region)
            }
            ["rmdir", path] => fs::remove_dir(at(path)),
            ["unlink", path] => fs::remove_file(at(path)),
            ["rename", from, to] => fs::rename(at(from), at(to)),
            ["link", from, to] => fs::hard_link(at(from), at(to)),
            ["symlink", target, path] => symlink(at(target), at(path)),
            ["write", path, value] => fs::write(at(path), format!("{value}\n")),
            ["write-without-newline", path, value] => fs::write(at(path), value),
            ["configure-node"] => write_all(
                &node,
                &[("ipv4_address", "127.0.0.1"), ("ipv4_port", &reserve().to_string()), ("num", "1")],
            ),
            ["make-local"] => {
                self.step("configure-node")?;
                fs::write(node.join("local"), "1")
            }
            ["remove-region"] => fs::remove_dir(region),
            ["remove-cluster"] => [REGION_DIR, NODE_DIR, CLUSTER_DIR]
                .iter()
                .try_for_each(|dir| fs::remove_dir(self.env.path(dir))),
            ["occupy-port"] => {
                let port: u16 = fs::read_to_string(node.join("ipv4_port"))?.trim().parse().unwrap();
                self.listeners.push(TcpListener::bind(("127.0.0.1", port))?);
                Ok(())
            }
            ["hold"] => {
                self.holders.push(self.env.subscribe("hold REGION"));
                Ok(())
            }
            ["layout", dir] => {
                write_all(&at(dir), &[("block_bytes", "512"), ("start_block", "1"), ("blocks", "8")])
            }
            ["format", disk] => {
                self.env.ok(&format!("format {disk}"));
                Ok(())
            }
            ["truncate", disk] => File::create(self.env.path(disk))?.set_len(1024),
            ["start", dir, disk] => start(&at(dir), &self.env.path(disk)),
            // This step waits only until the device is open. Waiting until the region is steady would take 8
            // s.
            ["begin-start", disk] => {
                let dir = region.clone();
                let disk = self.env.path(disk);
                self.starting.push(thread::spawn(move || start(&dir, &disk)));
                until("the region has a heartbeat thread", || {
                    !fs::read(region.join("pid")).unwrap().is_empty()
                });
                Ok(())
            }
            _ => panic!("unknown step: {step}"),
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // A thread in `starting` may still be blocked writing to the configfs attribute `dev`. Unmounting
        // makes that write fail, so that the thread can be joined.
        self.env.run("umount config");
        for writer in self.starting.drain(..) {
            let _ = writer.join();
        }
    }
}

fn write_all(dir: &Path, attributes: &[(&str, &str)]) -> io::Result<()> {
    attributes.iter().try_for_each(|(name, value)| fs::write(dir.join(name), value))
}

fn start(region: &Path, disk: &Path) -> io::Result<()> {
    let disk = File::options().read(true).write(true).open(disk).unwrap();
    fs::write(region.join("dev"), disk.as_raw_fd().to_string())
}

/// The mode and the content of attributes, by path. Whitespace in the content is normalized.
type Attributes = BTreeMap<PathBuf, (String, String)>;

fn collect(dir: &Path, found: &mut Attributes) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let mode = format!("{:04o}", fs::metadata(&path).unwrap().permissions().mode() & 0o7777);
        if path.is_dir() {
            assert_eq!(mode, "0755", "{}", path.display());
            collect(&path, found);
        } else {
            let content = collapse_whitespace(&fs::read_to_string(&path).unwrap());
            found.insert(path, (mode, content));
        }
    }
}

/// The documented log subjects, each with its default.
fn log_subjects() -> Vec<(&'static str, &'static str)> {
    let items = SYSFS.text().split("\n- ").filter_map(|item| item.split_once(", which default to `"));
    let subjects = |(names, rest): (&'static str, &'static str)| {
        names.split('`').skip(1).step_by(2).map(move |name| (name, rest.split('`').next().unwrap()))
    };
    items.flat_map(subjects).collect()
}

/// The attributes that the page lists for a heartbeat method.
fn documented_attributes(env: &TestEnv, method: &str) -> Attributes {
    let mut documented = Attributes::new();
    for section in SECTIONS.iter().filter(|section| section.methods.contains(&method)) {
        for row in section.attributes() {
            let path = env.path(section.dir).join(&row.name);
            let defaults = match row.default.as_str() {
                "see below" => {
                    log_subjects().iter().map(|(name, value)| (path.with_file_name(name), *value)).collect()
                }
                "empty" => vec![(path, "")],
                // The fixture has replaced the default `disk` with `method`.
                "disk" => vec![(path, method)],
                value => vec![(path, value)],
            };

            for (path, value) in defaults {
                documented.insert(path, (row.mode.clone(), value.into()));
            }
        }
    }
    documented
}

#[needs(Fuse)]
#[test]
fn attributes_have_the_documented_modes_and_defaults() {
    require_fuse();

    let titles = PAGE.lines().filter(|line| line.starts_with("## ") && *line != "## Examples");
    assert_eq!(titles.count(), SECTIONS.len(), "a section of the page is not tested");

    for method in BOTH {
        let fixture = Fixture::new(&GENERAL, method);
        let documented = documented_attributes(&fixture.env, method);

        let mut found = Attributes::new();
        for tree in ["config", "sys", "debug"] {
            collect(&fixture.env.path(tree), &mut found);
        }
        assert_eq!(found, documented, "{method} heartbeat");
    }
}

/// The setup steps that must run so that `attribute` accepts all of its documented values.
fn preparation(attribute: &str) -> &'static str {
    match attribute {
        "heartbeat_mode" | "o2cb/heartbeat_mode" => "remove-cluster; ",
        "idle_timeout_ms" => "write keepalive_delay_ms 1; ",
        "keepalive_delay_ms" => "write idle_timeout_ms 4294967294; ",
        "num" => "write ipv4_address 127.0.0.1; write ipv4_port 7777; ",
        "local" => "configure-node; ",
        "dead_threshold" | "mode" => "remove-region; ",
        _ => "",
    }
}

/// Returns valid and invalid values for the page's description of an attribute's values.
fn sample_values(description: &str) -> (Vec<String>, Vec<String>) {
    if let Some((min, max)) = description.split_once(" to ") {
        let outside = [min.parse::<i128>().unwrap() - 1, max.parse::<i128>().unwrap() + 1];
        return (vec![min.into(), max.into()], outside.iter().map(i128::to_string).collect());
    }

    match description {
        "dotted quad" => (vec!["10.1.2.255".into()], vec!["10.1.2".into()]),
        "four characters" => (vec!["pcmk".into()], vec!["pcm".into()]),
        // The attribute `dev` does not read back what was written. `ERROR_CASES` covers it instead.
        "file descriptor number" => (Vec::new(), Vec::new()),
        list => (list.split(", ").map(str::to_owned).collect(), vec!["other".into()]),
    }
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn attributes_store_the_documented_values_and_nothing_outside_their_range() {
    require_fuse();

    for section in &SECTIONS {
        for row in section.attributes().iter().filter(|row| row.mode == "0644") {
            let attribute = row.name.replace("SUBJECT", "TCP");
            let stores = |value: &str| {
                let mut fixture = Fixture::new(section, section.methods[0]);
                let written = fixture.run(&format!("{}write {attribute} {value}", preparation(&attribute)));
                written.is_ok() && fs::read_to_string(fixture.dir.join(&attribute)).unwrap().trim() == value
            };
            let (valid, invalid) = sample_values(&row.values);

            for value in valid {
                assert!(stores(&value), "{attribute} must store {value}");
            }
            for value in invalid {
                assert!(!stores(&value), "{attribute} must not store {value}");
            }
        }
    }
}

/// The error cases of each section of the page. Each case has the name of a documented operation and a list
/// of steps. The last step performs that operation and must fail.
const ERROR_CASES: &[(Section, &[(&str, &str)])] = &[
    (
        GENERAL,
        &[
            ("mkdir", "mkdir node/NODE"),
            ("mkdir", "mkdir other"),
            ("rmdir", "rmdir ../CLUSTER"),
            ("rmdir", "rmdir node"),
            ("open", "write other 1"),
            ("open", "write ../heartbeat_available_modes user"),
            ("unlink", "unlink fence_method"),
            ("rename", "rename node/NODE node/other"),
            ("link", "link fence_method other"),
        ],
    ),
    (
        SELECTION,
        &[
            ("heartbeat_mode", "remove-cluster; write heartbeat_mode other"),
            ("heartbeat_mode", "write heartbeat_mode user"),
        ],
    ),
    (
        CLUSTER,
        &[
            ("mkdir", "mkdir ../other"),
            ("idle_timeout_ms", "write idle_timeout_ms 2000"),
            ("idle_timeout_ms", "write idle_timeout_ms 4294967295"),
            ("keepalive_delay_ms", "write keepalive_delay_ms 0"),
            ("keepalive_delay_ms", "write keepalive_delay_ms 30000"),
            ("keepalive_delay_ms", "write keepalive_delay_ms 4294967295"),
            ("reconnect_delay_ms", "write reconnect_delay_ms 0"),
            ("reconnect_delay_ms", "write reconnect_delay_ms 4294967295"),
            ("fence_method", "write fence_method other"),
            ("fence_method", "write-without-newline fence_method panic"),
        ],
    ),
    (
        NODE,
        &[
            ("mkdir", "mkdir ../12345678901234567890123456789012345678901234567890123456789012345"),
            ("rmdir", "make-local; hold; rmdir ../NODE"),
            ("ipv4_address", "write ipv4_address 1.2.3"),
            ("ipv4_address", "write ipv4_address 1.2.3.256"),
            ("ipv4_address", "configure-node; mkdir ../n2; write ../n2/ipv4_address 127.0.0.1"),
            ("ipv4_address", "configure-node; write ipv4_address 127.0.0.2"),
            ("ipv4_port", "write ipv4_port 0"),
            ("ipv4_port", "write ipv4_port 65535"),
            ("ipv4_port", "configure-node; write ipv4_port 1"),
            ("num", "write num 1"),
            ("num", "write num 255"),
            ("num", "configure-node; write num 1"),
            ("num", "configure-node; write num 2"),
            ("local", "write local 1"),
            (
                "local",
                "make-local; mkdir ../n2; write ../n2/ipv4_address 127.0.0.2; write ../n2/ipv4_port 7777; \
                 write ../n2/num 2; write ../n2/local 1",
            ),
            // An address that is reserved for documentation. The daemon only tries to bind it.
            ("local", "write ipv4_address 192.0.2.1; write ipv4_port 7777; write num 1; write local 1"),
            ("local", "configure-node; occupy-port; write local 1"),
        ],
    ),
    (SETTINGS, &[("dead_threshold", "write dead_threshold 0x10"), ("mode", "write mode other")]),
    (
        DISK_REGION,
        &[
            ("mkdir", "mkdir ../123456789012345678901234567890123"),
            ("mkdir", "exceed-global-regions"),
            ("mkdir", "mkdir ../uejgtcuo; mkdir ../iiwucoup"),
            ("rmdir", "make-local; hold; rmdir ../REGION"),
            ("block_bytes", "write block_bytes 256"),
            ("block_bytes", "write block_bytes 513"),
            ("block_bytes", "make-local; layout .; format disk; begin-start disk; write block_bytes 512"),
            ("start_block", "write start_block 18446744073709551616"),
            ("blocks", "write blocks 256"),
            ("blocks", "make-local; layout .; format disk; begin-start disk; write blocks 8"),
            ("dev", "layout .; format disk; start . disk"),
            ("dev", "make-local; layout .; write blocks 1; format disk; start . disk"),
            ("dev", "make-local; format disk; start . disk"),
            ("dev", "make-local; layout .; write dev 1000000"),
            (
                "dev",
                "make-local; layout .; format disk; begin-start disk; mkdir ../r2; layout ../r2; start ../r2 disk",
            ),
            ("dev", "make-local; layout .; truncate disk; start . disk"),
        ],
    ),
    (
        USER_REGION,
        &[
            ("mkdir", "mkdir ../123456789012345678901234567890123"),
            ("rmdir", "make-local; symlink ../../node/NODE NODE; hold; rmdir ../REGION"),
            ("rmdir", "configure-node; symlink ../../node/NODE NODE; rmdir ../REGION"),
            ("symlink", "symlink ../../node/other NODE"),
            ("symlink", "symlink ../../fence_method NODE"),
            ("symlink", "symlink ../../node NODE"),
            ("symlink", "configure-node; symlink ../../node/NODE ../NODE"),
            ("symlink", "symlink ../../node/NODE NODE"),
            ("symlink", "configure-node; symlink ../../node/NODE NODE; symlink ../../node/NODE again"),
        ],
    ),
    (
        SYSFS,
        &[
            ("fs/o2cb/logmask/SUBJECT", "write fs/o2cb/logmask/TCP other"),
            ("o2cb/fence_method", "write o2cb/fence_method other"),
            ("fs/ocfs2/cluster_stack", "write fs/ocfs2/cluster_stack other"),
            ("fs/ocfs2/cluster_stack", "make-local; hold; write fs/ocfs2/cluster_stack pcmk"),
        ],
    ),
    (DEBUGFS, &[]),
];

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn operations_fail_with_exactly_the_documented_errors() {
    require_fuse();

    assert_eq!(ERROR_CASES.len(), SECTIONS.len());
    for (section, cases) in ERROR_CASES {
        let observe = |(operation, steps): &(&str, &str)| {
            let error = Fixture::new(section, section.methods[0]).run(steps).expect_err(steps);
            format!("{operation}: {}", Errno(error.raw_os_error().unwrap()))
        };
        let observed: BTreeSet<_> = cases.iter().map(observe).collect();

        let rows = section.rows("Operation");
        let documented: BTreeSet<_> = rows.iter().map(|row| format!("{}: {}", row[0], row[1])).collect();
        assert_eq!(observed, documented, "{}", section.title);
    }
}
