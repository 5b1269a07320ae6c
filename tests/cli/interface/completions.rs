//! Tests tab completion of names in real shells. A completed word must evaluate to exactly that name, and a name
//! that needs quoting must not be offered.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use crate::common::terminal::Terminal;
use crate::common::{TestEnv, program, require_file};
use uo2cb_test_support::poll::until_some;
use uo2cb_test_support::port::reserve;

/// Region names that a shell would misinterpret without quoting.
const NAMES: [&[u8]; 17] = [
    b"two words",
    b"$(touch made)",
    b"`touch made`",
    b"a;touch made;",
    b"it's",
    b"say \"it\"",
    b"back\\slash",
    b"bang!bang!!",
    b"~",
    b"=sh",
    b"*?[a]{b,c}",
    b"#a=b:c",
    b"a&b|c<d>e(f)",
    b"line\nline",
    b"not \xff utf-8",
    "\u{202e}\u{e9}\u{5d0}".as_bytes(),
    b"trailing ",
];

struct Shell {
    name: &'static str,
    /// A file that exists if the shell is installed.
    requires: &'static str,
    /// Starts the shell without the user's settings.
    start: &'static str,
    /// Loads the completions and prints `ready`.
    setup: &'static str,
}

const BASH: Shell = Shell {
    name: "bash",
    requires: "/bin/bash",
    start: "bash --norc --noprofile -i",
    setup: "PS1=; . ./bash; echo rea\"\"dy",
};
const BASH_WITH_BASH_COMPLETION: Shell = Shell {
    requires: "/usr/share/bash-completion/bash_completion",
    setup: "PS1=; . /usr/share/bash-completion/bash_completion; . ./bash; echo rea\"\"dy",
    ..BASH
};
const ZSH: Shell = Shell {
    name: "zsh",
    requires: "/usr/bin/zsh",
    start: "zsh -f -i",
    setup: "PROMPT=; autoload -U compinit; compinit -u -D; . ./zsh; echo rea\"\"dy",
};
const FISH: Shell = Shell {
    name: "fish",
    requires: "/usr/bin/fish",
    start: "fish --no-config -i",
    setup: "source ./fish; echo rea\"\"dy",
};

impl Shell {
    fn open(&self) -> (TestEnv, Terminal) {
        let env = TestEnv::mountable();
        require_file(self.requires);

        env.ok(&format!("mount config --heartbeat-mode user --nodes n1=127.0.0.1:{} --local n1", reserve()));
        install_recorder(&env);
        env.write(self.name, env.ok(&format!("completions {}", self.name)));

        let path = format!("{}:/usr/bin:/bin", env.path("bin").display());
        let environment =
            format!("HOME='{}' PATH='{path}' LC_ALL=C.UTF-8 HISTFILE=", env.dir.path().display());
        let mut terminal = Terminal::new(&env, &format!("env {environment} {}", self.start));
        terminal.press(&format!("{}\r", self.setup));
        terminal.wait("ready");
        (env, terminal)
    }
}

/// Installs a wrapper `bin/uo2cb` that records the arguments of `uo2cb hold`. Completion requests go to the
/// real binary.
fn install_recorder(env: &TestEnv) {
    fs::create_dir(env.path("bin")).unwrap();
    let script = format!(
        r#"#!/bin/sh
if [ -z "$UO2CB_COMPLETE" ] && [ "$1" = hold ]; then
    printf '%s\0' "$@" >new
    mv new arguments
else
    exec '{}' "$@"
fi
"#,
        program().display()
    );
    uo2cb_test_support::create_executable::script(&env.path("bin/uo2cb"), &script);
}

/// Waits for the next call of the wrapper and returns its NUL-terminated arguments.
fn recorded_args(env: &TestEnv, what: &str) -> Vec<u8> {
    let args = until_some(what, || fs::read(env.path("arguments")).ok());
    fs::remove_file(env.path("arguments")).unwrap();
    args
}

fn assert_only_plain_names_are_offered(shell: &Shell) {
    let (env, mut terminal) = shell.open();
    let shell = shell.name;

    for name in NAMES {
        fs::create_dir(env.at("cluster/c/heartbeat").join(OsStr::from_bytes(name))).unwrap();
    }

    // Tab inserts the whole name only if no other name is offered.
    for name in ["R1", "-x", "a:b=c@d,e+f", "gr\u{fc}n"] {
        let region = env.at("cluster/c/heartbeat").join(name);
        fs::create_dir(&region).unwrap();
        for quote in ["", "'", "\""] {
            let what = format!("{shell}: uo2cb hold -- {quote}<Tab> for {name}");
            terminal.press(&format!("uo2cb hold -- {quote}\t\r"));

            let args = recorded_args(&env, &what);
            assert_eq!(String::from_utf8_lossy(&args), format!("hold\0--\0{name}\0"), "{what}");
            assert!(!env.path("made").exists(), "{what}: the shell executed part of a name");
        }
        fs::remove_dir(&region).unwrap();
    }

    terminal.press("exit\r");
    terminal.wait_for_exit();
}

/// Completion must keep the typed prefix, even if it contains a quote, `:` or `=`, or matches several names.
fn assert_prefixes_are_completed(shell: &Shell) {
    let (env, mut terminal) = shell.open();
    let shell = shell.name;
    for name in ["two-words", "two-worlds", "a:b=c", "$(touch made) 1"] {
        fs::create_dir(env.at("cluster/c/heartbeat").join(name)).unwrap();
    }

    for (typed, name) in [
        (r"two-word\t", "two-words"),
        (r"'two-worl\t", "two-worlds"),
        ("\"two-worl\\t", "two-worlds"),
        (r"a\t", "a:b=c"),
        (r"a:\t", "a:b=c"),
        // Tab inserts the common prefix, and the user types the rest.
        (r"tw\tds", "two-words"),
        // Tab leaves a word alone that needs quoting.
        (r"\$\t1", "$1"),
        (r"x\ a\t", "x a"),
        (r"'x a\t'", "x a"),
    ] {
        let what = format!("{shell}: uo2cb hold {typed}");
        terminal.press(&format!("uo2cb hold {}\r", typed.replace("\\t", "\t")));

        let args = recorded_args(&env, &what);
        let wanted = format!("hold\0{name}\0").into_bytes();
        assert_eq!(args.escape_ascii().to_string(), wanted.escape_ascii().to_string(), "{what}");
        assert!(!env.path("made").exists(), "{what}: the shell executed part of the name");
    }

    terminal.press("exit\r");
    terminal.wait_for_exit();
}

#[needs(Fuse, "/bin/bash")]
#[test]
fn bash_offers_only_plain_names() {
    assert_only_plain_names_are_offered(&BASH);
}

#[needs(Fuse, "/bin/bash")]
#[test]
fn bash_completes_partial_names() {
    assert_prefixes_are_completed(&BASH);
}

#[test]
#[ignore = "host tier: needs bash-completion"]
fn bash_with_bash_completion_offers_only_plain_names() {
    assert_only_plain_names_are_offered(&BASH_WITH_BASH_COMPLETION);
}

#[test]
#[ignore = "host tier: needs zsh"]
fn zsh_offers_only_plain_names() {
    assert_only_plain_names_are_offered(&ZSH);
}

#[test]
#[ignore = "host tier: needs zsh"]
fn zsh_completes_partial_names() {
    assert_prefixes_are_completed(&ZSH);
}

#[test]
#[ignore = "host tier: needs fish"]
fn fish_offers_only_plain_names() {
    assert_only_plain_names_are_offered(&FISH);
}

#[test]
#[ignore = "host tier: needs fish"]
fn fish_completes_partial_names() {
    assert_prefixes_are_completed(&FISH);
}
