//! Formats a page of the manual as plain text for a terminal.

use uo2cb_sys::word_wrap::wrap_text;

use super::embedded_docs;
use super::markdown::{self, Block, labelled_cells};

const WIDTH: usize = 80;

/// Wraps prose to [`WIDTH`] columns, but not code.
pub(super) fn format(page: &str) -> String {
    let mut out = String::new();
    let mut in_list = false;
    for block in markdown::blocks(page, embedded_docs::reference) {
        let is_item = matches!(block, Block::Item { .. });
        if !(out.is_empty() || is_item && in_list) {
            out.push('\n');
        }
        in_list = is_item;

        match block {
            Block::Heading(level, text) => out += &format!("{} {text}\n", "#".repeat(level as usize)),
            Block::Paragraph(text) => out += &hanging("", &text),
            Block::Item { depth, marker, text } => {
                out += &hanging(&format!("{}{marker:1} ", "  ".repeat(depth)), &text);
            }
            Block::Code(code) => {
                out.extend(code.lines().map(|line| format!("    {line}").trim_end().to_owned() + "\n"))
            }
            Block::Table { header, rows } => {
                for row in rows {
                    if let Some(first) = row.first().filter(|first| !first.is_empty()) {
                        out += &hanging("  ", first);
                    }
                    out.extend(labelled_cells(&header, &row).iter().map(|cell| hanging("      ", cell)));
                }
            }
        }
    }
    out
}

/// Wraps a text that follows `prefix`, and indents the other lines by the width of `prefix`.
fn hanging(prefix: &str, text: &str) -> String {
    let indent = format!("\n{}", " ".repeat(prefix.len()));
    format!("{prefix}{}\n", wrap_text(text, WIDTH - prefix.len()).join(&indent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_becomes_wrapped_text() {
        for (markdown, text) in [
            (
                "A paragraph in lines that are longer than those of a terminal, with a [link](labs.md#timeouts)\n`and` more.",
                "A paragraph in lines that are longer than those of a terminal, with a link\n(uo2cb help labs) `and` more.",
            ),
            (
                "- one item that needs more than one line, as it is longer than what there is in one\n- [stack.py](../tools/examples/stack.py)",
                "- one item that needs more than one line, as it is longer than what there is in\n  one\n- stack.py (uo2cb examples stack.py)",
            ),
            ("1. one\n   - inner\n2. two", "1. one\n  - inner\n2. two"),
            (
                "**All** of [this](#part), [slog](https://docs.rs/slog) and a[1]",
                "All of this, slog (https://docs.rs/slog) and a[1]",
            ),
            ("# Title\n\n| a | b |\n|---|---|\n| `x\\|y` | z |", "# Title\n\n  `x|y`\n      z"),
            ("| a | b | c | d |\n|---|---|---|---|\n| w | x | | z |", "  w\n      b: x\n      d: z"),
            ("```sh\necho a\n\necho b\n```", "    echo a\n\n    echo b"),
        ] {
            assert_eq!(format(markdown), format!("{text}\n"));
        }
    }
}
