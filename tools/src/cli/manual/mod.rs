//! The manual that is built into the program: `uo2cb help PAGE`, and the man pages for packages.

pub(super) mod embedded_docs;
pub(super) mod man;
mod markdown;
mod terminal;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;

use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::word_wrap::wrap_text;

use self::embedded_docs::Page;

/// A shell script that shows its input in the user's pager.
const PAGER: &str = r#"
if [ -n "${PAGER+set}" ]; then eval "${PAGER:-cat}"
elif command -v less >/dev/null; then LESS=${LESS-FRX} exec less
else exec cat
fi"#;

/// The page that the command line `uo2cb help PAGE` names.
pub(super) fn requested_page(arguments: &[OsString]) -> Option<&'static Page> {
    match arguments {
        [_, help, name] if help == "help" => embedded_docs::find(name.to_str()?),
        _ => None,
    }
}

pub(super) fn table_of_contents() -> String {
    let part = |(title, pages): (&str, &[Page])| {
        let names: Vec<_> = pages.iter().map(|page| page.name).collect();
        format!("  {title:<12} {}\n", wrap_text(&names.join(", "), 64).join(&format!("\n{:15}", "")))
    };
    embedded_docs::PARTS.map(part).concat()
}

/// Prints a page, through the pager if standard output is a terminal.
pub(super) fn print(page: &Page) -> Result<(), CommandError> {
    let text = terminal::format(page.markdown);
    if !io::stdout().is_terminal() {
        print_text(&text);
        return Ok(());
    }

    let paged = || {
        let mut input = tempfile::tempfile()?;
        input.write_all(text.as_bytes())?;
        input.rewind()?;
        // Replace this process with the pager. A waiting parent process would be killed by a Ctrl-C that is
        // meant for the pager.
        Err(Command::new("/bin/sh").args(["-c", PAGER]).stdin(input).exec())
    };
    paged().map_err(|error: io::Error| CommandError::new(format!("cannot start the pager: {error}")))
}
