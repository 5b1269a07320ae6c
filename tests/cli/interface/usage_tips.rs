//! A wrong guess at the command line is told the form that works.

use crate::common::TestEnv;

#[test]
fn usage_errors_name_the_working_form() {
    let env = TestEnv::new();
    for (guess, tip) in [
        ("watch A", "uo2cb hold REGION"),
        ("watch --region A", "uo2cb hold REGION"),
        ("metrics o2cb", "--mount DIR"),
        ("umount --mount o2cb", "uo2cb umount DIR"),
        ("lab status other", "--dir DIR"),
        ("lab logs service", "one host with grep"),
        ("lab up --regions 2", "--disks K"),
        ("lab up --nodes n1,n2", "--nodes 2"),
        ("lab --dir other loss 2 20%", "uo2cb lab loss 20% 2"),
        ("lab delay 2 100ms", "uo2cb lab delay 100ms 2"),
        ("lab disk-fault hang 2", "uo2cb lab disk-fault 2 hang"),
        ("lab run 1 2 -- true", "uo2cb lab run 1,2 -- true"),
        ("lab run n1 n2 n3 true", "uo2cb lab run 1,2,3 -- true"),
        ("lab run 1 ls -- file", "uo2cb lab run 1 -- ls -- file"),
        ("lab watch", "uo2cb lab run 1 -- uo2cb watch"),
        ("lab timeline", "uo2cb timeline"),
        ("partition 2", "uo2cb lab partition"),
        ("disk-fault 1 hang", "uo2cb lab disk-fault"),
        ("events", "uo2cb watch"),
        ("lab crash 3", "uo2cb lab kill"),
        ("logs", "uo2cb lab logs"),
        ("wait fenced", "uo2cb lab wait fenced"),
        ("wait down n1 n2 n3", "n1,n2"),
        ("help quorum", "pages: network-and-quorum"),
        ("help Sandbox", "pages: sandbox"),
        ("help sandbx", "pages: sandbox"),
        ("help chnagelog", "pages: changelog"),
        ("help hartbeat", "disk-heartbeat"),
        ("help resetting-a-node", "pages: sandbox"),
        ("help watchdog", "fencing"),
        ("help xyzzy", "`uo2cb help` lists"),
    ] {
        let (_, error) = env.expect_exit(guess, 2);
        assert!(error.contains(tip), "{guess}: {error}");
        assert!(!error.contains("watch-node"), "{guess}: a hidden command is suggested: {error}");
    }

    env.create_dirs(&["lab"]);
    env.write("lab/lab.log", "");
    env.fails("timeline lab -o page.html", 1, "lab/*.log");
}

#[needs(Fuse)]
#[test]
fn hold_explains_how_to_set_the_local_node() {
    let env = TestEnv::mountable();
    env.mount();
    std::fs::create_dir_all(env.path("config/cluster/c/heartbeat/R")).unwrap();
    env.fails("hold R", 1, "no local node is configured (EINVAL); write 1 to");
}
