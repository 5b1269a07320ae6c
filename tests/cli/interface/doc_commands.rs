//! Runs the commands of README.md and of the pages in docs/ as a reader would type them. Commands are the
//! lines that are indented by four spaces; fenced code blocks are not run, but some are saved as files.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::doc_output::output_matches;
use crate::common::labs::require_namespaces;
use crate::common::{
    AS_NOBODY, PYTHON, TestEnv, User, assert_contains_all, expect_exit, for_each_user, require_file,
    require_fuse, require_root,
};
use crate::integrations::ci_examples::require_pytest;

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The title and the commands of each section of `page`. Sections without commands are omitted.
fn sections(page: &str) -> Vec<(String, String)> {
    let page = fs::read_to_string(repository(page)).unwrap();
    let mut sections = vec![(String::new(), String::new())];
    let mut fenced = false;

    for line in page.lines() {
        fenced ^= line.starts_with("```");
        if fenced {
            continue;
        }

        if let Some(title) = line.strip_prefix("## ") {
            sections.push((title.to_owned(), String::new()));
        } else if let Some(command) = line.strip_prefix("    ") {
            let (_, commands) = sections.last_mut().unwrap();
            *commands += &match command.strip_prefix("! ") {
                // `bash -e` ignores the status of a negated command.
                Some(failing) => format!("if {failing}\nthen false; fi\n"),
                None => format!("{command}\n"),
            };
        }
    }

    sections.retain(|(_, commands)| !commands.is_empty());
    sections
}

/// Defines one test for each page, so that the pages run in parallel.
macro_rules! pages {
    ($list:ident, $run:expr; $($(#[$tier:meta])? $test:ident $page:literal,)+) => {
        const $list: &[&str] = &[$($page),+];
        $($(#[$tier])?
        #[test]
        fn $test() {
            $run($page);
        })+
    };
}

pages! {
    PLAIN_PAGES, run_page;
    #[needs(Fuse, Namespaces)]
    running_a_node "docs/node/running-a-node.md",
    #[needs(Fuse)]
    call_faults "docs/tools/testing-a-tool.md",
    #[needs(Fuse, Namespaces)]
    labs "docs/stacks/labs.md",
    #[ignore = "host tier: needs ocfs2-tools"]
    unmodified_tools "docs/tools/unmodified-tools.md",
    #[needs(Fuse)]
    configfs_tree "docs/reference/configfs-tree.md",
    #[needs(Fuse)]
    ci "docs/start/ci.md",
}

pages! {
    PAGES_WITH_OUTPUT, compare_page;
    #[needs(Fuse, Namespaces)]
    fast_clock "docs/stacks/fast-clock.md",
    #[needs(Fuse, Namespaces)]
    error_paths "docs/tools/error-paths.md",
    #[needs(Fuse, Namespaces)]
    commands_on_a_node "docs/reference/commands-on-a-node.md",
    #[ignore = "host tier: needs pytest"]
    pytest "docs/reference/pytest.md",
    #[needs(Fuse, Namespaces)]
    writing_a_stack "docs/stacks/writing-a-stack.md",
    #[ignore = "host tier: needs python3"]
    checking_a_stack "docs/stacks/checking-a-stack.md",
    #[ignore = "host tier: needs python3"]
    schedule_files "docs/reference/schedule-files.md",
}

pages! {
    NODE_PAGES, |page| compare_node_page(User::Current, page);
    #[needs(Fuse)]
    disk_heartbeat "docs/node/disk-heartbeat.md",
    #[needs(Fuse, Namespaces)]
    network_and_quorum "docs/node/network-and-quorum.md",
    #[needs(Fuse)]
    fencing "docs/node/fencing.md",
}

const README: &str = "README.md";
const TUTORIAL: &str = "docs/start/tutorial.md";
const USER_HEARTBEAT: &str = "docs/node/user-heartbeat.md";
const COROSYNC: &str = "docs/integrations/corosync.md";

#[test]
fn every_page_with_commands_has_a_test() {
    let list = |dir: String| {
        let entries = fs::read_dir(repository(&dir)).into_iter().flatten();
        entries.map(move |entry| format!("{dir}/{}", entry.unwrap().file_name().to_str().unwrap()))
    };
    let pages = list("docs".into()).flat_map(list).filter(|page| page.ends_with(".md"));
    let with_commands: BTreeSet<_> = pages.filter(|page| !sections(page).is_empty()).collect();

    let tested = PLAIN_PAGES.iter().chain(PAGES_WITH_OUTPUT).chain(NODE_PAGES).chain(&[
        TUTORIAL,
        USER_HEARTBEAT,
        COROSYNC,
    ]);
    assert_eq!(with_commands, tested.map(|page| (*page).to_owned()).collect());
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn corosync() {
    require_file("/usr/sbin/corosync");
    require_root();

    run_page(COROSYNC);
}

fn first_session(user: User) {
    let env = TestEnv::for_user(user);
    let commands: String = sections(README).into_iter().map(|(_, commands)| commands).collect();
    run_with_busy_port(&env, README, &commands, user.prefix());

    compare_node_page(user, README);
}
for_each_user!(first_session, needs(Fuse, Namespaces));

fn compare_node_page(user: User, page: &str) {
    let sections = sections(page);
    assert!(!sections.is_empty(), "{page} has commands");

    for (title, commands) in sections {
        if commands.contains("--net namespaces") {
            require_namespaces(user);
        }
        compare_output(user, page, &title, &commands);
    }
}

fn user_heartbeat(user: User) {
    compare_node_page(user, USER_HEARTBEAT);
}
for_each_user!(user_heartbeat, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn status_is_shown_whole() {
    const PAGE: &str = "docs/node/running-a-node.md";
    let (title, commands) =
        sections(PAGE).into_iter().find(|(title, _)| title == "Reading the status").unwrap();

    require_fuse();
    require_namespaces(User::Current);

    compare_output(User::Current, PAGE, &title, &commands);
}

/// Each row of the table replaces two commands of the preceding example.
#[needs(Fuse)]
#[test]
fn other_ways_to_go_down() {
    const PAGE: &str = "docs/node/disk-heartbeat.md";
    let (_, example) = sections(PAGE).into_iter().find(|(title, _)| title == "A node crashes").unwrap();
    let page = fs::read_to_string(repository(PAGE)).unwrap();
    let rows = Vec::from_iter(page.lines().filter(|line| line.starts_with("| `lab ")));
    assert_eq!(rows.len(), 3);

    for row in rows {
        let cells = Vec::from_iter(row.split(" | "));
        let commands = Vec::from_iter(cells[0].split('`').skip(1).step_by(2)).join("; uo2cb ");
        let message = cells[1].split('`').nth(1).unwrap();
        let script = example.replace("lab kill 2\nuo2cb lab wait down n2", &commands);

        let env = TestEnv::mountable();
        let output = run(&env, env.external("bash"), &script, row);
        assert_contains_all(&output, &[&format!("o2hb: node n2 (2) {message}")]);
    }
}

fn compare_page(page: &str) {
    const EXAMPLE_STACK: &str = "uo2cb examples stack.py";
    // With its own timeout of 1.5 s, the stack could fence a healthy node on a busy host.
    let with_long_timeout = format!("{EXAMPLE_STACK} | sed 's/^TIMEOUT = 1.5/TIMEOUT = 5/'");

    require_fuse();
    require_namespaces(User::Current);
    for (title, commands) in sections(page) {
        compare_output(User::Current, page, &title, &commands.replace(EXAMPLE_STACK, &with_long_timeout));
    }
}

/// Commands that provide what `page` assumes: pytest with the plugin, and each code block that begins with `# FILE`.
fn setup_commands(page: &str) -> String {
    let mut commands = String::new();
    if page.contains("\ndef test_") {
        commands += "uo2cb examples ci/conftest.py > conftest.py\n";
    }

    for block in page.split("\n```").skip(1).step_by(2) {
        let (_language, text) = block.split_once('\n').unwrap();
        let Some(file) = text.lines().next().and_then(|line| line.strip_prefix("# ")) else { continue };
        if file.ends_with(".py") || file.ends_with(".sh") {
            commands += &format!("cat > {file} <<'END_OF_FILE'\n{text}\nEND_OF_FILE\n");
        }
    }
    commands
}

/// Runs the commands of a section, which must print the section's `text` blocks.
fn compare_output(user: User, page: &str, title: &str, commands: &str) {
    let env = TestEnv::for_user(user);
    let port = uo2cb_test_support::port::reserve().to_string();
    let mut shell = env.external("env");
    shell.args(user.prefix()).arg("bash");

    let page = fs::read_to_string(repository(page)).unwrap();
    let script = setup_commands(&page) + &commands.replace("7777", &port);
    let output = run(&env, shell, &script, title);

    let section = page.split("\n## ").find(|section| section.lines().next() == Some(title)).unwrap();
    assert_shown(section, &output, title);
}

/// Asserts that the `text` blocks of `markdown` show `output`, apart from its startup messages.
fn assert_shown(markdown: &str, output: &str, title: &str) {
    const STARTUP_MESSAGES: [&str; 4] =
        ["mounted on ", "logging to ", "2 nodes are up; ", "3 nodes are up; "];

    let mut printed: Vec<_> = output.lines().collect();
    printed.retain(|line| !STARTUP_MESSAGES.iter().any(|message| line.starts_with(message)));

    let blocks = markdown.split("```text\n").skip(1);
    let shown: Vec<_> = blocks.flat_map(|block| block.split_once("```").unwrap().0.lines()).collect();

    assert!(output_matches(&shown, &printed), "{title}: the page shows {shown:#?}, but got:\n{output}");
}

#[test]
#[ignore = "host tier: needs pytest"]
fn first_pytest_test() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);
    require_pytest();

    let readme = fs::read_to_string(repository(README)).unwrap();
    let (_, rest) = readme.split_once("```python\n").unwrap();
    let (test, _) = rest.split_once("```").unwrap();

    // This conftest.py is a copy of the plugin that the wheel installs.
    let commands = format!(
        "uo2cb examples ci/conftest.py > conftest.py\ncat > test_first.py <<'END'\n{test}END\n{PYTHON} -m pytest"
    );
    let output = run(&env, env.external("bash"), &commands, README);
    assert_contains_all(&output, &[" 1 passed in "]);
}

#[test]
#[ignore = "host tier: needs root and pytest"]
fn tutorial() {
    let env = TestEnv::for_nobody();
    require_file(PYTHON);

    // Use real-time scheduling, so that a busy host cannot starve a healthy node of CPU. The tutorial's
    // cluster stack would fence such a node after 1.5 s. All processes of the session inherit the scheduling
    // policy.
    let mut real_time: &[&str] = &["chrt", "--rr", "1"];
    if !env.external(real_time[0]).args(&real_time[1..]).arg("true").status().unwrap().success() {
        println!("real-time scheduling is not permitted here, so this test needs an idle host");
        real_time = &[];
    }

    let commands: String = sections(TUTORIAL).into_iter().map(|(_, commands)| commands).collect();
    let output = run_with_busy_port(&env, TUTORIAL, &commands, &[real_time, &AS_NOBODY].concat());

    assert_shown(&fs::read_to_string(repository(TUTORIAL)).unwrap(), &output, TUTORIAL);
}

/// Runs `commands` of `page` in one shell, which is started through the command `prefix`.
///
/// These pages are the first that a new user tries, so they must work unchanged while another program uses
/// o2net's port.
fn run_with_busy_port(env: &TestEnv, page: &str, commands: &str, prefix: &[&str]) -> String {
    let listener = TcpListener::bind("127.0.0.1:7777");
    assert!(listener.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::AddrInUse), "{listener:?}");

    let mut shell = env.external("env");
    shell.args(prefix).arg("bash");
    run(env, shell, commands, page)
}

/// Runs each section of a page in a new directory.
fn run_page(page: &str) {
    require_fuse();

    let port = uo2cb_test_support::port::reserve().to_string();
    let sections = sections(page);
    assert!(!sections.is_empty(), "{page} has commands");

    for (title, commands) in sections {
        let pairs =
            [("uo2cb mount ", "uo2cb umount "), ("uo2cb lab up", "uo2cb lab down"), ("uo2cb run ", "")];
        let is_self_contained =
            pairs.iter().any(|(begin, end)| commands.contains(begin) && commands.contains(end));
        assert!(is_self_contained, "{title}: must start and stop its own node");

        if commands.contains("mkfs.ocfs2") {
            require_file("/sbin/mkfs.ocfs2");
        }
        if commands.contains("uo2cb lab run") || commands.contains("--net namespaces") {
            require_namespaces(User::Current);
        }

        let env = TestEnv::new();
        run(&env, env.external("bash"), &commands.replace("7777", &port), &title);
    }
}

/// All commands must succeed and leave nothing mounted.
fn run(env: &TestEnv, mut shell: Command, commands: &str, title: &str) -> String {
    let path = format!("{}:/usr/sbin:/sbin", env.search_path());
    shell.args(["-euxc", &format!("mkdir work; cd work\n{commands}")]).env("PATH", path);
    let (out, err) = expect_exit(&mut shell, 0);

    // Commands in the background may have failed without any effect on the exit status.
    assert!(!err.contains("rror"), "{title} printed an error: {out}{err}");
    assert!(!err.contains("denied"), "{title} was denied access: {out}{err}");
    assert!(!env.has_mounts(), "{title}: left mounted");
    out
}
