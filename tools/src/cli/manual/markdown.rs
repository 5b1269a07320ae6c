//! Parses a page of the manual into blocks of plain text, for output formats that have no links and no inline markup.

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

/// A block of a page. Inline code keeps its backticks.
#[derive(Debug, PartialEq)]
pub(super) enum Block {
    Heading(HeadingLevel, String),
    Paragraph(String),
    /// A paragraph of a list item. Only the item's first paragraph has a non-empty `marker`. `depth` is 0 in
    /// the outermost list.
    Item {
        depth: usize,
        marker: String,
        text: String,
    },
    Code(String),
    Table {
        header: Vec<String>,
        rows: Vec<Vec<String>>,
    },
}

pub(super) fn events(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

/// Splits a page into blocks. Each link is replaced by its label. If `reference` returns a text for the
/// link's target, that text follows the label in parentheses.
pub(super) fn blocks(markdown: &str, reference: impl Fn(&str) -> Option<String>) -> Vec<Block> {
    let mut builder = Builder::default();
    let mut targets = Vec::new();
    for event in events(markdown) {
        match event {
            Event::Text(text) | Event::InlineHtml(text) => builder.text += &text,
            Event::Code(code) => builder.text += &format!("`{code}`"),
            Event::SoftBreak | Event::HardBreak => builder.text.push(' '),
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => targets.push(dest_url),
            Event::End(TagEnd::Link | TagEnd::Image) => {
                if let Some(reference) = targets.pop().and_then(|target| reference(&target)) {
                    builder.text += &format!(" ({reference})");
                }
            }
            Event::Start(tag) => builder.start(&tag),
            Event::End(tag) => builder.end(tag),
            _ => {}
        }
    }
    builder.blocks
}

#[derive(Default)]
struct Builder {
    blocks: Vec<Block>,
    /// The text of the current block or table cell.
    text: String,
    /// For each open list, the number of its next item. `None` in a bulleted list.
    lists: Vec<Option<u64>>,
    /// The marker of the current list item, until its first paragraph is complete.
    marker: String,
    /// The rows of the current table, header first.
    rows: Vec<Vec<String>>,
}

impl Builder {
    fn start(&mut self, tag: &Tag<'_>) {
        match tag {
            Tag::List(first) => {
                self.end_paragraph();
                self.lists.push(*first);
            }
            Tag::Item => {
                self.marker = match self.lists.last_mut() {
                    Some(Some(number)) => format!("{}.", std::mem::replace(number, *number + 1)),
                    _ => "-".into(),
                };
            }
            Tag::CodeBlock(_) | Tag::Table(_) => self.end_paragraph(),
            Tag::TableHead | Tag::TableRow => self.rows.push(Vec::new()),
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Paragraph | TagEnd::Item => self.end_paragraph(),
            TagEnd::List(_) => drop(self.lists.pop()),
            TagEnd::Heading(level) => self.blocks.push(Block::Heading(level, std::mem::take(&mut self.text))),
            TagEnd::CodeBlock => self.blocks.push(Block::Code(std::mem::take(&mut self.text))),
            TagEnd::TableCell => {
                if let Some(row) = self.rows.last_mut() {
                    row.push(std::mem::take(&mut self.text));
                }
            }
            TagEnd::Table => {
                let mut rows = std::mem::take(&mut self.rows).into_iter();
                self.blocks
                    .push(Block::Table { header: rows.next().unwrap_or_default(), rows: rows.collect() });
            }
            _ => {}
        }
    }

    fn end_paragraph(&mut self) {
        let text = std::mem::take(&mut self.text);
        if text.is_empty() {
            return;
        }
        self.blocks.push(match self.lists.len().checked_sub(1) {
            Some(depth) => Block::Item { depth, marker: std::mem::take(&mut self.marker), text },
            None => Block::Paragraph(text),
        });
    }
}

/// Returns the non-empty cells of a table row, except the first cell. If the table has more than two columns,
/// each cell is prefixed with its column's heading.
pub(super) fn labelled_cells(header: &[String], row: &[String]) -> Vec<String> {
    let cells = header.iter().zip(row).skip(1).filter(|(_, cell)| !cell.is_empty());
    let label = |(heading, cell): (&String, &String)| {
        if header.len() > 2 && !heading.is_empty() { format!("{heading}: {cell}") } else { cell.clone() }
    };
    cells.map(label).collect()
}
