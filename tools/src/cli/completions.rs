//! `uo2cb completions`: prints a shell completion script, and answers the script's requests.
//!
//! The script calls uo2cb for every completion, so the candidates include the regions and mounts that
//! currently exist. A name that would need quoting is never offered, so a shell cannot misread or execute a
//! candidate.

mod bash;
mod fish;
mod zsh;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use clap::builder::Resettable;
use clap::{Args, Command};
use clap_complete::CompletionCandidate;
use clap_complete::engine::complete;
use clap_complete::env::{CompleteEnv, EnvCompleter, Shells};
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

use super::embedded_docs;
use crate::cli::common_args;

/// The environment variable with which a shell requests completions. Its value is the name of the shell.
const COMPLETE_ENV: &str = "UO2CB_COMPLETE";

const SHELLS: Shells<'_> = Shells(&[&bash::BASH, &zsh::ZSH, &fish::FISH]);

/// Writes the candidates for the arguments that a shell's script has passed.
type Completer = fn(&mut Command, Vec<OsString>, Option<&Path>, &mut dyn Write) -> io::Result<()>;

struct Shell {
    name: &'static str,
    /// The completion script. The placeholder `VARIABLE` in it is replaced with the value of
    /// [`COMPLETE_ENV`].
    script: &'static str,
    write_candidates: Completer,
}

impl EnvCompleter for Shell {
    fn name(&self) -> &'static str {
        self.name
    }

    fn is(&self, name: &str) -> bool {
        name == self.name
    }

    fn write_registration(
        &self,
        variable: &str,
        _: &str,
        _: &str,
        _: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        out.write_all(self.script.replace("VARIABLE", variable).as_bytes())
    }

    fn write_complete(
        &self,
        command: &mut Command,
        args: Vec<OsString>,
        dir: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        (self.write_candidates)(command, args, dir, out)
    }
}

/// Print a shell completion script
///
/// The script completes subcommands, options, the region and node names of running nodes, and the mount
/// points for `umount` and --mount. It omits names that would need quoting.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb completions bash > ~/.local/share/bash-completion/completions/uo2cb
  uo2cb completions zsh  > \"${fpath[1]}/_uo2cb\"
  uo2cb completions fish > ~/.config/fish/completions/uo2cb.fish")]
pub(crate) struct Completions {
    /// Shell to print the script for
    #[arg(value_parser = ["bash", "zsh", "fish"])]
    shell: String,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let shell = SHELLS.completer(&self.shell).ok_or_else(|| CommandError::usage("unsupported shell"))?;
        let mut script = Vec::new();
        shell
            .write_registration(COMPLETE_ENV, "uo2cb", "uo2cb", "uo2cb", &mut script)
            .map_err(|error| CommandError::new(format!("cannot generate the completion script: {error}")))?;
        print_text(&String::from_utf8_lossy(&script));
        Ok(())
    }
}

/// If a shell is requesting completions for `command`, prints them and exits. Otherwise, returns.
pub(super) fn complete_if_requested(command: fn() -> Command) {
    CompleteEnv::with_factory(|| without_hidden(&command()))
        .var(COMPLETE_ENV)
        .bin("uo2cb")
        .completer("uo2cb")
        .shells(SHELLS)
        .complete();
}

/// The completion candidates for the last argument.
fn candidates(
    command: &mut Command,
    args: Vec<OsString>,
    dir: Option<&Path>,
) -> io::Result<Vec<CompletionCandidate>> {
    let Some(last) = args.len().checked_sub(1) else { return Ok(Vec::new()) };
    let after_separator = args[..last].iter().any(|word| word == "--");
    let typed = args[last].clone();
    let wants_help = last == 2 && args[1] == "help";

    let mut candidates = complete(command, args, last, dir)?;
    if wants_help {
        let pages =
            embedded_docs::names().filter(|(name, _)| name.as_bytes().starts_with(typed.as_encoded_bytes()));
        candidates.extend(pages.map(|(name, about)| CompletionCandidate::new(name).help(Some(about.into()))));
    }

    // A name that starts with a hyphen is valid only after `--`.
    candidates.retain(|candidate| {
        after_separator
            || !common_args::is_name(candidate)
            || !candidate.get_value().as_encoded_bytes().starts_with(b"-")
    });

    // The shell should expand a home directory that the user has typed.
    let home = if typed.as_encoded_bytes().starts_with(b"~/") { "~" } else { "" };
    candidates.retain(|candidate| {
        candidate.get_value().to_str().and_then(|name| name.strip_prefix(home)).is_some_and(is_plain_word)
    });
    Ok(candidates)
}

/// Whether every supported shell reads `word` literally, with or without quotes around it.
fn is_plain_word(word: &str) -> bool {
    // zsh expands a leading `=` to the path of a command.
    !word.starts_with('=') && word.chars().all(|c| c.is_alphanumeric() || "/._-+,@:=".contains(c))
}

/// Removes the opening quote from a partially typed word.
fn without_opening_quote(word: &str) -> &str {
    word.strip_prefix(['\'', '"']).unwrap_or(word)
}

fn description(candidate: &CompletionCandidate) -> Option<String> {
    candidate.get_help().and_then(|help| help.to_string().lines().next().map(str::to_owned))
}

/// clap would offer hidden options and subcommands when nothing else matches, so remove them.
pub(super) fn without_hidden(command: &Command) -> Command {
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    let mut copy = Command::new(command.get_name().to_owned())
        // `required_unless_present` may name a hidden argument, which is missing from the copy.
        .args(arguments.map(|argument| argument.clone().required_unless_present(Resettable::Reset)))
        .subcommands(command.get_subcommands().filter(|command| !command.is_hide_set()).map(without_hidden));
    if let Some(about) = command.get_about() {
        copy = copy.about(about.clone());
    }
    if let Some(version) = command.get_version() {
        copy = copy.version(version.to_owned());
    }
    copy
}
