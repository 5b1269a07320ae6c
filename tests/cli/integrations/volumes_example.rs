//! Tests where `volumes/run.sh` takes its other files from. `tests/scripts/whole-chain/run` runs the whole example.

use crate::common::{TestEnv, expect_exit};

#[test]
fn a_saved_script_prefers_the_files_beside_it() {
    let env = TestEnv::new();
    env.create_dirs(&["saved copy"]);
    env.write("saved copy/run.sh", env.ok("examples volumes/run.sh"));
    env.write("saved copy/cib.xml", "my configuration\n");
    env.write("guest.sh", "not beside the script\n");
    let example = |name: &str| {
        let mut bash = env.external("bash");
        bash.args(["-c", r#". 'saved copy/run.sh'; cd /; example "$1""#, "bash", name]);
        expect_exit(bash.env("PATH", env.search_path()), 0).0
    };

    assert_eq!(example("volumes/cib.xml"), "my configuration\n");
    assert_eq!(example("volumes/guest.sh"), env.ok("examples volumes/guest.sh"));
}
