//! Lines of text with colors and attributes, measured in terminal columns.

use crossterm::style::{Attribute, Attributes, Color, ContentStyle};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

const fn style(color: Option<Color>, attributes: Attributes) -> ContentStyle {
    ContentStyle { foreground_color: color, background_color: None, underline_color: None, attributes }
}

pub(super) const PLAIN: ContentStyle = style(None, Attributes::none());
pub(super) const DIM: ContentStyle = style(None, Attributes::none().with(Attribute::Dim));
pub(super) const BOLD: ContentStyle = style(None, Attributes::none().with(Attribute::Bold));
pub(super) const TITLE: ContentStyle = style(None, BOLD.attributes.with(Attribute::Reverse));
pub(super) const GOOD: ContentStyle = style(Some(Color::DarkGreen), Attributes::none());
pub(super) const WARNING: ContentStyle = style(Some(Color::DarkYellow), Attributes::none());
pub(super) const BAD: ContentStyle = style(Some(Color::DarkRed), BOLD.attributes);

/// Text in one style.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Span {
    pub(super) text: String,
    pub(super) style: ContentStyle,
}

impl Span {
    /// Drops control characters, which would move the cursor or reconfigure the terminal.
    pub(super) fn styled(text: impl Into<String>, style: ContentStyle) -> Self {
        let mut text = text.into();
        text.retain(|character| !character.is_control());
        Self { text, style }
    }

    pub(super) fn plain(text: impl Into<String>) -> Self {
        Self::styled(text, PLAIN)
    }

    pub(super) fn width(&self) -> usize {
        self.text.width()
    }

    /// Cuts the text, or pads it with spaces, so that it is exactly `width` columns wide.
    pub(super) fn fit(&self, width: usize) -> Self {
        let mut text = String::new();
        let mut free = width;
        for character in self.text.chars() {
            let Some(rest) = free.checked_sub(character.width().unwrap_or(0)) else { break };
            text.push(character);
            free = rest;
        }
        Self { text: text + &" ".repeat(free), style: self.style }
    }

    /// Splits the text at word boundaries into one span for each line.
    pub(super) fn wrap(&self, width: usize) -> Vec<Self> {
        let lines = uo2cb_sys::word_wrap::wrap_text(&self.text, width).into_iter();
        lines.map(|text| Self { text, style: self.style }).collect()
    }
}

pub(super) type Line = Vec<Span>;

/// Cuts `lines`, or pads them with spaces and blank lines, so that they fill the given size exactly.
pub(super) fn fit(mut lines: Vec<Line>, width: usize, height: usize) -> Vec<Line> {
    lines.resize(height, Line::new());

    for line in &mut lines {
        let mut free = width;
        for span in line.iter_mut() {
            *span = span.fit(span.width().min(free));
            free = free.saturating_sub(span.width());
        }
        line.push(Span::default().fit(free));
    }
    lines
}
