//! Tests `uo2cb mount` with options that configure a whole cluster, as root and as an ordinary user.

use std::fs;
use std::process::{Command, Stdio};

use crate::common::{TestEnv, expect_exit, fails, has_terminated, ok, require_fuse, text, until};
use uo2cb::protocol::RegionPhase;
use uo2cb::setup::{Cluster, Conf};
use uo2cb_test_support::port::reserve;

fn o2cb(env: &TestEnv, arguments: &[&str]) -> Command {
    let mut o2cb = env.external("o2cb");
    o2cb.args(["--config-file=cluster.conf"]).args(arguments).env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin");
    o2cb.output().expect("this test needs o2cb");
    o2cb
}

/// The region's geometry is read from its disk, which is a regular file.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn unprivileged_mount_returns_when_its_region_is_steady() {
    let env = TestEnv::for_nobody();
    env.ok("format shared --slots 9");
    let nodes = format!("n1:8=127.0.0.1:{}", reserve());
    env.ok(&format!("mount config --nodes {nodes} --local n1 --region R=shared"));

    let status = env.status();
    let region = &status.regions[0];
    assert_eq!(region.phase, Some(RegionPhase::Steady));
    assert_eq!(region.disk.as_ref().unwrap().blocks, 9);
    env.ok("umount config");
}

#[needs(Fuse)]
#[test]
fn failed_setup_leaves_nothing_mounted() {
    let env = TestEnv::mountable();
    env.write("bad.conf", "cluster:\n\tname = c\n\nnode:\n\tcluster = c\n");
    let n1 = format!("--nodes n1=127.0.0.1:{} --local", reserve());
    let no_address = "node n1 cannot listen: 192.0.2.1 is not an address of this host (EADDRNOTAVAIL)";

    for (options, status, why) in [
        ("--nodes n1=192.0.2.1 --local n1", 1, no_address),
        (
            &format!("{n1} n2"),
            2,
            "the local node n2 is not one of the configured nodes (n1); select the local node with --local",
        ),
        ("--nodes /dev/null=127.0.0.1", 2, "the name contains a slash"),
        (&format!("{n1} n1 --region R=none"), 1, "region R: none: No such file or directory"),
        (&format!("{n1} n1 --region R=/dev/null"), 1, "region R: /dev/null: "),
        (&format!("{n1} n1 --region R --region R"), 1, "region R: the name already exists (EEXIST)"),
        (
            &format!("{n1} n1 --heartbeat-mode user --region R=bad.conf"),
            1,
            "R: bad.conf: not an ocfs2 volume",
        ),
        ("--cluster-conf /dev/zero", 1, "/dev/zero: file is too large for a cluster.conf"),
        ("--cluster-conf none", 1, "none: No such file"),
        ("--cluster-conf bad.conf", 1, "uo2cb: bad.conf:4: this node stanza has no ip_port"),
        ("--local n1", 2, "--nodes"),
    ] {
        env.expect_error(&format!("mount config {options}"), status, why);
        assert!(env.mounts().is_empty(), "{options}");
        let leftovers = fs::read_dir(env.run_dir()).into_iter().flatten().count();
        assert_eq!(leftovers, 0, "{options}");
    }
}

/// `mount` is killed while it waits for the region to be steady.
#[needs(Fuse)]
#[test]
fn aborted_start_leaves_nothing_mounted() {
    let env = TestEnv::mountable();
    env.ok("format shared");
    let nodes = format!("n1=127.0.0.1:{}", reserve());
    let mount = format!("mount config --nodes {nodes} --local n1 --region R=shared");
    let mut child = env.command(&mount).spawn().unwrap();
    until("mounted", || !env.mounts().is_empty());

    child.kill().unwrap();
    child.wait().unwrap();
    until("the tree is unmounted", || env.mounts().is_empty());
}

#[needs(Fuse)]
#[test]
fn node_exits_with_its_parent() {
    let env = TestEnv::mountable();
    for how in ["", "--foreground &"] {
        let mut shell = env.shell(&format!("\"$0\" mount config --die-with-parent {how}\ncat"));
        let mut shell =
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        until("the node answers", || env.run("status").status.success());
        let node = env.pid();

        shell.kill().unwrap();
        shell.wait().unwrap();
        until("the node has exited with the shell", || has_terminated(node) && env.mounts().is_empty());
    }
}

/// Returns a valid cluster.conf, and variants of it with one edit each.
fn edited_cluster_confs() -> Vec<String> {
    const VALID: &str = "cluster:\n\tnode_count = 2\n\theartbeat_mode = local\n\tname = web\n\n\
        node:\n\tip_port = 7777\n\tip_address = 10.0.0.1\n\tnumber = 1\n\tname = n1\n\tcluster = web\n\n\
        node:\n\tip_port = 7778\n\tip_address = 10.0.0.2\n\tnumber = 2\n\tname = n2\n\tcluster = web\n\n";
    let other =
        "node:\n\tname = x\n\tcluster = w2\n\tnumber = 300\n\tip_address = 1.1.1.1\n\tip_port = 0\n\n";
    let other_twice = format!("cluster:\n\tname = w2\n\tnode_count = 2\n\n{other}{other}cluster:");
    let region = "heartbeat:\n\tregion = A\n\tcluster = web\n";

    // Each row has a part of the valid file, and the replacements to try for it.
    let edits: &[(&str, &[&str])] = &[
        ("", &[""]),
        // Layout.
        ("\t", &[" ", "", "\u{a0}", "\t\u{a0}"]),
        ("\n\n", &["\n", "\n \t\n\n"]),
        ("\n", &["\r\n", "\r"]),
        ("node:\n", &["node:\n\n"]),
        ("node:", &["node: ", "node :", " node:", "Node:", "node", "node: x", "no-de:", "nodes:"]),
        (" = ", &["=", " \t = \t ", ": ", " "]),
        ("\tnumber", &["\n\tnumber", "number", "\t\rnumber"]),
        // Comments and unknown keys.
        ("\tnumber", &["# a\n\tnumber", "\t# a\n\tnumber", "\tcolour2 =\n\tnumber"]),
        ("\tnumber", &["\tco-lour = blue\n\tnumber", "\t= blue\n\tnumber", "\tblue\n\tnumber"]),
        ("cluster:", &["; a\ncluster:", "other:\n\tx = y\ncluster:", "\u{feff}cluster:"]),
        // Parameters and values.
        ("\tnumber = 1\n", &["", "\tnumber =\n", "\tNumber = 1\n", "\tnumber = 5\n\tnumber = 1\n"]),
        ("\tnumber = 1\n", &["\tnumber = 1\n\tnumber =\n"]),
        ("= 1\n", &["= +1\n", "= -1\n", "= 010\n", "=\u{c}1\n", "= 0x1\n", "= 1a\n", "= 1 # a\n"]),
        ("7778", &["017"]),
        ("10.0.0.1", &["10.0.1", "10.0.0.01", "localhost"]),
        (
            "= n1\n",
            &["= n1\r\n", "= n1 # a\n", "= n 1\n", "=\u{c}n1\u{c}\n", "= \"n1\"\n", "= n2\n", "= n1=1\n"],
        ),
        ("\tip_port = 7777\n", &[""]),
        ("\tnode_count = 2\n", &["", "\tnode_count =\n", "\tnode_count = two\n", "\tnode_count = 300\n"]),
        ("\theartbeat_mode = local\n", &[""]),
        ("= local", &["=", "= Global", "= globe"]),
        // Entries that belong to another cluster or to a cluster that no longer exists.
        ("\tcluster = web\n", &["", "\tcluster = WEB\n", "\tcluster = old\n\tcluster = web\n"]),
        ("cluster = web\n\n", &["cluster = web\n\nnode:\n\tname = old\n\tcluster = gone\n\n"]),
        ("cluster:", &["cluster:\n\tname = w2\n\tnode_count = 0\n\ncluster:"]),
        ("cluster:", &["cluster:\n\tname = w2\n\ncluster:", "node:\n\ncluster:"]),
        ("cluster:", &["cluster:\n\tname = web\n\tnode_count = 0\n\ncluster:"]),
        (
            "cluster:",
            &["my-notes:\n\tx = y\n\ncluster:", &other_twice, &other_twice.replacen("= x", "= y", 1)],
        ),
        ("cluster:", &["heartbeat:\n\tcluster = web\n\ncluster:", &format!("{region}\ncluster:")]),
        ("cluster:", &[&format!("{region}{region}\ncluster:")]),
    ];

    let mut files = Vec::new();
    for &(from, replacements) in edits {
        assert!(VALID.contains(from), "{from}");
        for to in replacements {
            files.push(if from.is_empty() { VALID.to_owned() } else { VALID.replace(from, to) });
        }
    }
    files
}

/// Sorts the lines of `o2cb list-cluster` and drops the node count, which may be wrong in the file.
fn normalize(output: &str) -> Vec<String> {
    let line = |line: &str| match line.strip_prefix("cluster: ").and_then(|line| line.split_once(' ')) {
        Some((_, rest)) => rest.to_owned(),
        None => line.to_owned(),
    };
    let mut lines: Vec<_> = output.lines().map(line).collect();
    lines.sort();
    lines
}

/// If o2cb(8) accepts an edited file, uo2cb must parse it and write it back with the same meaning. If o2cb
/// rejects it, uo2cb must fail or warn.
#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn cluster_conf_is_parsed_as_by_ocfs2_tools() {
    let env = TestEnv::new();
    let mut o2cb = o2cb(&env, &["list-cluster", "--oneline", "web"]);
    let warns = |conf: &Conf| conf.warnings.iter().any(|warning| warning.what.contains("would reject"));
    let files = edited_cluster_confs();

    let mut refused = 0;
    for edited in &files {
        env.write("cluster.conf", edited);
        let theirs = o2cb.output().unwrap();
        let ours = Conf::read(edited.as_bytes(), Some("web"));
        let context = || format!("{edited:?}\no2cb: {theirs:?}\nuo2cb: {ours:?}");
        if !theirs.status.success() {
            refused += 1;
            assert!(ours.as_ref().map_or(true, warns), "{}", context());
            continue;
        }

        let conf = ours.as_ref().unwrap_or_else(|_| panic!("{}", context()));
        assert!(!warns(conf), "{}", context());
        env.write("cluster.conf", conf.cluster.to_conf());
        assert_eq!(normalize(&ok(&mut o2cb)), normalize(&text(&theirs.stdout)), "{}", context());
    }

    let count = files.len();
    assert!((20..count - 20).contains(&refused), "{refused} of {count}");
}

/// The test passes cluster.conf through a pipe, which can be read only once. The content must still reach
/// both the daemon and the sandbox's /etc.
#[needs(Fuse)]
#[test]
fn warns_about_a_file_that_ocfs2_tools_would_reject() {
    let env = TestEnv::mountable();
    let region = "77D95EF51C0149D2823674FCC162CF8B";
    let conf = format!(
        "cluster:\r\n\tname = web\r\n\theartbeat_mode = global\r\n\tnode_count = 1\r\n\r\n\
         heartbeat:\r\n\tregion = {region}\r\n\tcluster = web\r\n\r\n\
         node:\r\n\tname = n1\r\n\tcluster = web\r\n\tnumber = 7\r\n\tip_address = 127.0.0.1\r\n\tip_port = {}\r\n",
        reserve()
    );
    env.write("web.conf", &conf);

    let through_pipe = |command: &str| {
        let (out, err) = expect_exit(&mut env.shell(&format!("cat web.conf | \"$0\" {command}")), 0);
        let expected = [
            "uo2cb: warning: /dev/stdin:1: the line ends with a carriage return (Windows line ending); \
             ocfs2-tools would reject this file (and 4 more lines)"
                .to_owned(),
            format!("uo2cb: region {region} was not started; add --region {region}=DEVICE to start it"),
        ];
        let messages = err.lines().filter(|line| !line.contains("using the ptrace fallback"));
        assert_eq!(messages.collect::<Vec<_>>(), expected, "{command}");
        out
    };

    through_pipe("mount config --cluster-conf /dev/stdin --local n1");
    assert_eq!(fs::read_to_string(env.at("cluster/web/node/n1/num")).unwrap(), "7\n");
    env.ok("umount config");

    // ocfs2-tools would match this host name with the node n1.
    let show = "cat /etc/ocfs2/cluster.conf /sys/kernel/config/cluster/web/node/n1/local";
    let stdout = through_pipe(&format!("run --cluster-conf /dev/stdin --hostname N1.example.com -- {show}"));
    assert_eq!(stdout, format!("{conf}1\n"));
}

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn local_node_is_chosen_as_by_ocfs2_tools() {
    let env = TestEnv::new();
    require_fuse();
    let show = "cat /sys/kernel/config/cluster/web/node/*/local";
    let register = format!("o2cb --config-file=$PWD/cluster.conf register-cluster web && {show}");

    for (host, nodes, local) in [
        ("n1", ["n1", "n2"], Some("n1")),
        ("N2.example.com", ["n1", "n2"], Some("n2")),
        ("n1.a.b", ["N1.a", "n2"], Some("N1.a")),
        ("n1", ["n1.a", "n2"], None),
        ("n11", ["n1", "n2"], None),
        ("n1-a", ["n1", "n2"], None),
    ] {
        let found = nodes.map(|node| if Some(node) == local { "1\n" } else { "0\n" }).concat();
        let [one, two] = nodes;
        let port = reserve();
        let members = format!("{one}=127.0.0.1:{port},{two}=127.0.0.2:{port}").parse::<Cluster>().unwrap();
        env.write("cluster.conf", Cluster { name: "web".into(), ..members }.to_conf());

        let theirs = env.command(&format!("run --hostname {host} -- sh -c")).arg(&register).output().unwrap();
        assert_eq!(text(&theirs.stdout), found, "{host} {nodes:?}: {theirs:?}");

        let mut ours = env.command(&format!("run --hostname {host} --cluster-conf cluster.conf -- sh -c"));
        if local.is_some() {
            assert_eq!(ok(ours.arg(show)), found, "{host} {nodes:?}");
        } else {
            let why = format!(
                "the local node {host} is not one of the configured nodes ({one}, {two}); \
                 select the local node with --local"
            );
            fails(ours.arg(show), 2, &why);
        }
    }
}

#[needs(Fuse)]
#[test]
fn global_regions_start_in_the_order_of_the_cluster_conf() {
    let env = TestEnv::mountable();
    let [first, second, unlisted] = ["2", "1", "3"].map(|digit| digit.repeat(32));
    let port = reserve();

    for (mode, expected) in
        [("global", [&first, &second, &unlisted]), ("local", [&unlisted, &second, &first])]
    {
        let conf = format!(
            "cluster:\n\tname = c\n\theartbeat_mode = {mode}\n\tnode_count = 1\n\n\
             heartbeat:\n\tcluster = c\n\tregion = {first}\n\n\
             heartbeat:\n\tcluster = c\n\tregion = {second}\n\n\
             node:\n\tcluster = c\n\tname = n1\n\tnumber = 1\n\tip_address = 127.0.0.1\n\tip_port = {port}\n"
        );
        env.write("cluster.conf", conf);

        let regions = format!("--region {unlisted} --region {second} --region {first}");
        env.ok(&format!("mount config --cluster-conf cluster.conf --local n1 {regions}"));

        let created: Vec<_> = env.status().regions.into_iter().map(|region| region.name).collect();
        assert_eq!(Vec::from_iter(&created), expected, "{mode}");
        env.ok("umount config");
    }
}
