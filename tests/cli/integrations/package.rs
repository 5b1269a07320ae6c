//! Checks the files that `tools/packages/stage` installs. Links between documents must resolve, and man(1)
//! must render the man pages.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::{TestEnv, assert_contains_all, ok, program, require_file, text};

fn stage() -> TestEnv {
    let env = TestEnv::new();
    ok(env.external(concat!(env!("CARGO_MANIFEST_DIR"), "/packages/stage")).arg("usr").arg(program()));
    env
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn links_in_the_installed_documents_lead_to_installed_files() {
    let env = stage();
    let doc = env.path("usr/share/doc/uo2cb");
    let mut links_to_examples = 0;
    let mut documents = [files(&doc), files(&doc.join("docs"))].concat();
    for part in files(&doc.join("docs")).iter().filter(|entry| entry.is_dir()) {
        documents.extend(files(part));
    }

    for document in documents.iter().filter(|file| file.extension().is_some_and(|end| end == "md")) {
        for link in fs::read_to_string(document).unwrap().split("](").skip(1) {
            let target = link.split([')', '#']).next().unwrap();
            let exists = target.contains("://") || document.with_file_name(target).exists();
            assert!(exists, "{}: {target}", document.display());
            links_to_examples += usize::from(target.contains("examples"));
        }
    }
    assert!(links_to_examples > 0);
}

#[test]
#[ignore = "host tier: needs man"]
fn man_pages_render_without_warnings() {
    require_file("/usr/bin/man");

    let env = stage();
    let pages = [files(&env.path("usr/share/man/man1")), files(&env.path("usr/share/man/man5"))].concat();
    assert!(pages.len() > 40, "{pages:?}");

    for page in pages {
        let mut man = env.external("/usr/bin/man");
        let output =
            man.args(["--warnings", "--local-file"]).arg(&page).env("MANWIDTH", "100").output().unwrap();
        assert_eq!(text(&output.stderr), "", "{}", page.display());
        assert_contains_all(&text(&output.stdout), &["\nSYNOPSIS\n", "\nEXAMPLES\n", "\nSEE ALSO\n"]);
    }
}
