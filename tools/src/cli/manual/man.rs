//! Generates the man pages. Each command gets a page in section 1, made from its `--help` text.
//! uo2cb-configfs(5) is made from docs/reference/configfs-tree.md.

use std::fs;
use std::path::PathBuf;

use clap::{Arg, Args, Command, CommandFactory};
use pulldown_cmark::HeadingLevel;
use uo2cb_sys::error::CommandError;

use super::embedded_docs;
use super::markdown::{self, Block, labelled_cells};
use crate::cli::Cli;

/// Write the man pages (used by the packaging scripts)
#[derive(Args)]
pub(in crate::cli) struct Man {
    /// The directory in which to create man1/ and man5/
    dir: PathBuf,
}

impl Man {
    pub(in crate::cli) fn run(self) -> Result<(), CommandError> {
        for page in man_pages() {
            let dir = self.dir.join(format!("man{}", page.section));
            let path = dir.join(format!("{}.{}", page.name, page.section));
            let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, page.roff));
            written.map_err(|error| CommandError::at(&path, error))?;
        }
        Ok(())
    }
}

fn man_pages() -> Vec<ManPage> {
    let mut root = Cli::command().disable_help_subcommand(true);
    // Gives each subcommand its full name and the global options.
    root.build();
    let mut pages = vec![tree_page()];
    add_command_pages(&mut pages, &root, &[]);
    pages
}

/// Adds the man pages of `command` and of its visible subcommands, recursively.
///
/// `ancestors` are the page names of the command's parent commands, outermost first.
fn add_command_pages(pages: &mut Vec<ManPage>, command: &Command, ancestors: &[String]) {
    let command_name = command.get_name();
    let name =
        ancestors.last().map_or_else(|| command_name.to_owned(), |parent| format!("{parent}-{command_name}"));
    let subcommands: Vec<_> = command.get_subcommands().filter(|one| !one.is_hide_set()).collect();
    let about = |command: &Command| command.get_about().map(ToString::to_string).unwrap_or_default();

    let mut page = ManPage::new(&name, 1, &about(command));
    page.heading("SYNOPSIS");
    let usage = command.clone().render_usage().to_string();
    page.preformatted(usage.trim_start_matches("Usage:").lines().map(str::trim));

    page.heading("DESCRIPTION");
    let description = command.get_long_about().map_or_else(|| about(command), ToString::to_string);
    page.help_text(&description, ".PP");

    if !subcommands.is_empty() {
        page.heading("COMMANDS");
        for subcommand in &subcommands {
            page.term(&format!("{name}-{}(1)", subcommand.get_name()));
            page.text(&about(subcommand));
        }
    }

    page.heading("OPTIONS");
    let is_in_long_help = |argument: &&Arg| !argument.is_hide_set() && !argument.is_hide_long_help_set();
    for argument in command.get_arguments().filter(is_in_long_help) {
        page.argument(argument);
    }
    if let Some(text) = command.get_after_long_help().or(command.get_after_help()) {
        page.trailing_sections(&text.to_string());
    }

    page.heading("SEE ALSO");
    let related = subcommands.iter().map(|subcommand| format!("{name}-{}", subcommand.get_name()));
    let related: String =
        ancestors.iter().cloned().chain(related).map(|name| format!("{name}(1), ")).collect();
    page.text(&format!("{related}uo2cb-configfs(5)"));
    page.paragraph("`uo2cb help` lists the pages of the manual, and `uo2cb help PAGE` prints one.");
    pages.push(page);

    let ancestors = [ancestors, &[name]].concat();
    for subcommand in subcommands {
        add_command_pages(pages, subcommand, &ancestors);
    }
}

fn tree_page() -> ManPage {
    let mut page = ManPage::new("uo2cb-configfs", 5, "the configfs, sysfs and debugfs files of an o2cb node");
    page.heading("SYNOPSIS");
    page.preformatted(["uo2cb mount DIR [--sysfs DIR] [--debugfs DIR]", "/sys/kernel/config/cluster"]);

    let reference = embedded_docs::find("configfs-tree").map_or("", |page| page.markdown);
    for block in markdown::blocks(reference, embedded_docs::reference) {
        match block {
            Block::Heading(HeadingLevel::H1, _) => page.heading("DESCRIPTION"),
            Block::Heading(_, text) if text == "Examples" => page.heading("EXAMPLES"),
            Block::Heading(_, text) => page.request(".SS", &text),
            Block::Paragraph(text) => page.paragraph(&text),
            Block::Item { text, .. } => {
                page.roff += ".IP \\(bu 2\n";
                page.text(&text);
            }
            Block::Code(code) => page.preformatted(code.lines()),
            // Tables of errors have the operation and the errno in their first two columns.
            Block::Table { header, rows } if header.get(1).is_some_and(|heading| heading == "Error") => {
                for row in rows {
                    page.term(&row[..2].join(": "));
                    page.text(&row[2..].concat());
                }
            }
            Block::Table { header, rows } => {
                for row in rows {
                    page.term(&row[0]);
                    page.lines(labelled_cells(&header, &row));
                }
            }
        }
    }

    page.heading("SEE ALSO");
    page.text("uo2cb(1), uo2cb-mount(1), uo2cb-run(1), o2cb(7)");
    page
}

/// A man page in the macros of man(7).
struct ManPage {
    name: String,
    section: u8,
    roff: String,
}

impl ManPage {
    fn new(name: &str, section: u8, summary: &str) -> Self {
        let title = name.to_uppercase();
        let version = env!("CARGO_PKG_VERSION");
        // No hyphenation and no justification: both make option names hard to read.
        let roff = format!(".TH {title} {section} \"\" \"uo2cb {version}\"\n.nh\n.ad l\n");
        let mut page = Self { name: name.to_owned(), section, roff };
        page.heading("NAME");
        page.text(&format!("{name} - {}", summary.replace('`', "")));
        page
    }

    fn request(&mut self, name: &str, argument: &str) {
        self.roff += &format!("{name} {}\n", escape(&argument.replace('`', "")).replace('"', "\\(dq"));
    }

    fn heading(&mut self, title: &str) {
        self.request(".SH", title);
    }

    /// Begins an entry of a definition list.
    fn term(&mut self, term: &str) {
        self.roff += ".TP 7\n";
        self.request(".B", term);
    }

    /// Adds text to the current paragraph. Text in backticks becomes bold.
    fn text(&mut self, text: &str) {
        for (index, part) in escape(&text.replace('\n', " ")).split('`').enumerate() {
            self.roff += &if index % 2 == 1 { format!("\\fB{part}\\fR") } else { part.to_owned() };
        }
        self.roff.push('\n');
    }

    /// Adds lines to the current paragraph, with a line break after each.
    fn lines(&mut self, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            self.text(&line);
            self.roff += ".br\n";
        }
    }

    fn paragraph(&mut self, text: &str) {
        self.roff += ".PP\n";
        self.text(text);
    }

    fn preformatted<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) {
        self.roff += ".PP\n";
        self.unfilled(lines);
    }

    fn unfilled<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) {
        self.roff += ".nf\n";
        self.roff.extend(lines.into_iter().map(|line| escape(line) + "\n"));
        self.roff += ".fi\n";
    }

    /// Adds the paragraphs of a help text, with the macro `separator` between them. A paragraph with indented lines is a
    /// table or a list of commands, and keeps its layout.
    fn help_text(&mut self, text: &str, separator: &str) {
        for (index, paragraph) in text.split("\n\n").enumerate() {
            if index > 0 {
                self.roff += &format!("{separator}\n");
            }
            if paragraph.lines().any(|line| line.starts_with(' ')) {
                self.unfilled(paragraph.lines());
            } else {
                self.text(paragraph);
            }
        }
    }

    fn argument(&mut self, argument: &Arg) {
        match argument.get_short() {
            Some(letter) if argument.get_long().is_some() => self.term(&format!("-{letter}, {argument}")),
            _ => self.term(&argument.to_string()),
        }
        let help = argument.get_long_help().or(argument.get_help());
        self.help_text(&help.map(ToString::to_string).unwrap_or_default(), ".IP");
        if !argument.get_action().takes_values() {
            return;
        }

        let mut details = Vec::new();
        if !argument.is_hide_possible_values_set() {
            let values = argument.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
            details.extend(values.map(|value| match value.get_help() {
                Some(help) => format!("`{}`: {help}", value.get_name()),
                None => format!("`{}`", value.get_name()),
            }));
        }
        if !argument.is_hide_default_value_set() {
            let defaults = argument.get_default_values().iter();
            details.extend(defaults.map(|value| format!("Default: {}", value.to_string_lossy())));
        }
        if let Some(name) = argument.get_env() {
            details.push(format!("Environment variable: {}", name.to_string_lossy()));
        }

        if !details.is_empty() {
            self.roff += ".IP\n";
            self.lines(details);
        }
    }

    /// Adds the text that follows the options in the help. `Examples:` and `Exit status:` begin sections of their own.
    fn trailing_sections(&mut self, text: &str) {
        let mut section = "";
        for paragraph in text.split("\n\n") {
            let titled = [("Examples:", "EXAMPLES"), ("Exit status:", "EXIT STATUS")]
                .into_iter()
                .find_map(|(label, title)| Some((title, paragraph.strip_prefix(label)?)));
            let continued = if section.is_empty() { "NOTES" } else { section };
            let (title, body) = titled.unwrap_or((continued, paragraph));

            if title != section {
                self.heading(title);
                section = title;
            }

            self.roff += ".PP\n";
            let body = if titled.is_some() { body.strip_prefix([' ', '\n']).unwrap_or(body) } else { body };
            self.help_text(body, ".PP");
        }
    }
}

/// Escapes one line for roff. Hyphens and quotes stay ASCII, so that commands can be copied from the rendered page.
fn escape(line: &str) -> String {
    let escaped = line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
    if escaped.starts_with('.') { format!("\\&{escaped}") } else { escaped }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_man_page_has_the_standard_sections() {
        let pages = man_pages();
        for name in ["uo2cb", "uo2cb-lab-up", "uo2cb-wait-up", "uo2cb-configfs"] {
            assert!(pages.iter().any(|page| page.name == name), "{name}");
        }

        let mut missing = Vec::new();
        for page in &pages {
            let titles = ["NAME", "SYNOPSIS", "DESCRIPTION", "EXAMPLES", "SEE ALSO"].into_iter();
            let absent = titles.filter(|title| !page.roff.contains(&format!("\n.SH {title}\n")));
            missing.extend(absent.map(|title| format!("{}: {title}", page.name)));
        }
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn a_command_page_has_its_options_with_their_defaults() {
        let page = man_pages().into_iter().find(|page| page.name == "uo2cb-lab-up").unwrap();
        for part in
            ["uo2cb lab up [OPTIONS]", ".B \\-\\-nodes <N>\n", "Default: 3\n", "UO2CB_LAB", "uo2cb\\-lab(1)"]
        {
            assert!(page.roff.contains(part), "no {part:?} in:\n{}", page.roff);
        }
    }

    #[test]
    fn text_is_never_interpreted_as_roff() {
        assert_eq!(escape(".so /etc/passwd"), "\\&.so /etc/passwd");
        assert_eq!(escape("'a\\fB --b"), "\\(aqa\\efB \\-\\-b");
    }
}
