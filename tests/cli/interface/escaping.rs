//! Tests names with unusual bytes. Every command must resolve them correctly, and all output must escape
//! control characters.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use crate::common::{TestEnv, fails, ok, stderr_of};
use uo2cb_test_support::port::reserve;

/// Region names: the raw bytes, the form in `status --json`, and the form in text output.
const NAMES: [(&[u8], &str, &str); 5] = [
    (b"a\\b", "a\\\\b", "a\\\\b"),
    (b"a\xff", "a\\xff", "a\\xff"),
    (b"a\nb", "a\\nb", "a\\nb"),
    ("a\u{202e}b\u{2028}".as_bytes(), "a\u{202e}b\u{2028}", "a\\u{202e}b\\u{2028}"),
    (
        "\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{e9}\u{1f600}".as_bytes(),
        "\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{e9}\u{1f600}",
        "\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{e9}\u{1f600}",
    ),
];

#[needs(Fuse)]
#[test]
fn all_commands_resolve_unusual_names() {
    let env = TestEnv::mountable();
    env.ok(&format!("mount config --heartbeat-mode user --nodes n1=127.0.0.1:{} --local n1", reserve()));

    for (name, listed, escaped) in NAMES {
        let name = OsStr::from_bytes(name);
        for name in [name, OsStr::new(listed)] {
            let no_region = format!("region {escaped} does not exist");
            fails(env.command("wait steady --timeout 0").arg(name), 1, &no_region);
            fails(env.command("wait --timeout 0 up").arg(name), 1, &format!("node {escaped} does not exist"));
            fails(env.command("hold").arg(name), 1, &format!("hold {escaped}: no such region"));
        }

        fs::create_dir(env.at("cluster/c/heartbeat").join(name)).unwrap();
        ok(env.command("wait steady --timeout 0").arg(name));
        ok(env.command("wait down n1 --timeout 0").arg(name));

        let link = env.at("cluster/c/heartbeat").join(name).join("n1");
        std::os::unix::fs::symlink(env.at("cluster/c/node/n1"), &link).unwrap();
        ok(env.command("wait up n1 --timeout 0").arg(name));
        // The escaped form, as copied from the JSON output, must work too.
        ok(env.command("wait up n1 --timeout 0").arg(listed));

        let held = ok(env.shell("\"$0\" hold \"$1\" --json | head -n 1").arg(name));
        assert!(held.starts_with("{\"holding\""), "{listed}: {held}");

        fs::remove_file(&link).unwrap();
        fs::remove_dir(link.parent().unwrap()).unwrap();
    }
}

#[needs(Fuse)]
#[test]
fn control_characters_are_escaped_in_all_output() {
    let env = TestEnv::mountable();
    let dir = env.path("tree\u{202e}\n\u{85}");
    fs::create_dir(&dir).unwrap();

    let options = format!("--heartbeat-mode user --log log --nodes n1=127.0.0.1:{} --local n1", reserve());
    let stdout = ok(env.command(&format!("mount {options}")).arg(&dir));
    assert!(stdout.contains("tree\\u{202e}\\n\\u{85}, pid "), "{stdout}");
    assert_eq!(stdout.lines().count(), 2, "{stdout}");

    for (name, ..) in NAMES {
        let region = dir.join("cluster/c/heartbeat").join(OsStr::from_bytes(name));
        fs::create_dir(&region).unwrap();
        std::os::unix::fs::symlink(dir.join("cluster/c/node/n1"), region.join("n1")).unwrap();
        fs::create_dir(region.join("refused")).unwrap_err();
    }

    let json = env.ok("status --json");
    let status = env.status();
    for (_, listed, escaped) in NAMES {
        assert!(status.regions.iter().any(|region| region.name == listed), "{listed}: {json}");
        for (what, text) in [("status", env.ok("status")), ("log", env.read("log"))] {
            assert!(text.contains(escaped), "{what}: {escaped}: {text}");
        }
        let label = format!("region=\"{}\"", escaped.replace('\\', "\\\\"));
        assert!(env.ok("metrics").contains(&label), "{label}");
    }

    let error = stderr_of(&mut env.command("hold none\u{202e}\u{9b}"));
    for text in [json, env.ok("status"), env.ok("metrics"), env.read("log"), error] {
        let hidden =
            text.chars().find(|letter| matches!(letter, '\u{202e}' | '\u{2028}' | '\u{80}'..='\u{9f}'));
        assert_eq!(hidden, None, "{text}");
    }

    ok(env.command("umount").arg(&dir));
}

#[needs(Fuse)]
#[test]
fn disk_name_cannot_forge_an_output_line() {
    let env = TestEnv::mountable();
    let disk = "a\\b\nforged";
    ok(env.command("format --slots 3").arg(disk));
    let mount = |dir: &str, node: &str| {
        let nodes = format!("n1=127.0.0.1:{},n2=127.0.0.2:{}", reserve(), reserve());
        let mut mount = env.command(&format!("mount {dir} --nodes {nodes}"));
        mount.args(["--local", node, "--log", "log", "--region", &format!("R={disk}")]);
        mount
    };

    ok(&mut mount("config", "n1"));
    let listed = env.status().regions.remove(0).disk.unwrap();
    assert_eq!(listed.device, "a\\\\b\\nforged");
    assert!(listed.path.unwrap().ends_with("/a\\\\b\\nforged"));

    let same_region = stderr_of(env.command("region start R").arg(disk));
    let same_slots = stderr_of(env.command("region start S").arg(disk));

    // A second `mount` on the same disk must find the node that already uses it, although that node's status
    // shows the disk's path in escaped form.
    fs::create_dir(env.path("other")).unwrap();
    let second_node = stderr_of(&mut mount("other", "n2"));
    assert!(second_node.contains("is at 127.0.0.1:"), "{second_node}");

    for text in [same_region, same_slots, second_node, env.ok("status"), env.read("log")] {
        assert!(text.contains("\\nforged"), "the escaped name is missing: {text}");
        assert!(!text.contains("\nforged"), "the newline is not escaped: {text}");
    }
}
