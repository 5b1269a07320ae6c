//! The drawing primitives of the chart, their SVG output, and the style of each state and mark.

use std::fmt::Write;

use uo2cb_sys::escape::escape_xml;

use crate::log_entry::EntryKind;
use crate::node_history::RowState;
use crate::terminology::Subject;

/// An element of the chart. Within a layer, later shapes are drawn on top of earlier ones.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Shape {
    /// A rectangle, typically for a period of time.
    Bar { x: f64, y: f64, width: f64, height: f64, class: String, title: String },
    /// One or more point events. `count` is the number of events merged into the mark.
    Mark { x: f64, y: f64, kind: MarkKind, count: usize, title: String },
    /// An SVG path that is drawn around the point (`x`, `y`).
    Symbol { x: f64, y: f64, class: &'static str, path: &'static str, title: String },
    /// One line of text, with its baseline at `y`.
    Text { x: f64, y: f64, class: &'static str, text: String, title: String },
}

/// The kind of a mark, in ascending order of importance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum MarkKind {
    TreeChanged,
    Rejected,
    Warning,
    Fault,
    QuorumKept,
    QuorumLost,
    Fenced,
}

impl Shape {
    /// A bar without a tooltip.
    pub(super) fn bar(x: f64, y: f64, width: f64, height: f64, class: &str) -> Self {
        Self::Bar { x, y, width, height, class: class.into(), title: String::new() }
    }

    pub(super) fn text(x: f64, y: f64, class: &'static str, text: impl Into<String>) -> Self {
        Self::Text { x, y, class, text: text.into(), title: String::new() }
    }

    pub(super) fn class(&self) -> Option<&str> {
        match self {
            Self::Bar { class, .. } => Some(class),
            Self::Symbol { class, .. } => Some(class),
            Self::Mark { .. } | Self::Text { .. } => None,
        }
    }

    /// Shapes in a higher layer cover those in a lower one.
    pub(super) fn layer(&self) -> u8 {
        match (self, self.class()) {
            (_, Some("violation-line")) => 1,
            (Self::Bar { .. }, class) if class != Some("violation-box") => 0,
            _ => 2,
        }
    }

    pub(super) fn write(&self, out: &mut String) -> std::fmt::Result {
        let element = |title: &str| match title {
            "" => String::new(),
            title => format!("<title>{}</title>", escape_xml(title)),
        };

        match self {
            Self::Bar { x, y, width, height, class, title } => {
                let end = if title.is_empty() { "/>" } else { &format!(">{}</rect>", element(title)) };
                writeln!(
                    out,
                    "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\"{end}"
                )
            }
            Self::Symbol { x, y, class, path, title } => {
                let title = element(title);
                writeln!(
                    out,
                    "<path class=\"{class}\" transform=\"translate({x:.1} {y:.1})\" d=\"{path}\">{title}</path>"
                )
            }
            Self::Text { x, y, class, text, title } => {
                let text = escape_xml(text);
                let title = element(title);
                writeln!(out, "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{text}{title}</text>")
            }
            Self::Mark { x, y, kind, count, title } => {
                let (class, path, _) = kind.style();
                let inside = match count {
                    _ if *kind == MarkKind::Fenced => {
                        "<path class=\"cross\" d=\"M-2.5-2.5L2.5 2.5M2.5-2.5L-2.5 2.5\"/>"
                    }
                    _ if *kind >= MarkKind::QuorumKept => "",
                    1 => "",
                    2..=9 => &format!("<text class=\"count\" y=\"3.2\">{count}</text>"),
                    _ => "<text class=\"count\" y=\"3.2\">+</text>",
                };
                writeln!(
                    out,
                    "<g class=\"mark {class}\" transform=\"translate({x:.1} {y:.1})\"><path d=\"{path}\"/>{inside}{}</g>",
                    element(title)
                )
            }
        }
    }
}

impl MarkKind {
    pub(super) const ALL: [Self; 7] = [
        Self::Fenced,
        Self::QuorumLost,
        Self::QuorumKept,
        Self::Fault,
        Self::Warning,
        Self::Rejected,
        Self::TreeChanged,
    ];

    pub(super) fn of(kind: &EntryKind) -> Option<Self> {
        match kind {
            EntryKind::Fenced(_) => Some(Self::Fenced),
            EntryKind::Decision(true) => Some(Self::QuorumLost),
            EntryKind::Decision(false) => Some(Self::QuorumKept),
            EntryKind::FaultyDisk(_) => Some(Self::Fault),
            EntryKind::Warning => Some(Self::Warning),
            EntryKind::Rejected => Some(Self::Rejected),
            EntryKind::TreeChanged => Some(Self::TreeChanged),
            _ => None,
        }
    }

    /// Returns the CSS class, the SVG path around the origin, and the legend text.
    pub(super) fn style(self) -> (&'static str, &'static str, &'static str) {
        const CIRCLE: &str = "M-6 0a6 6 0 1 0 12 0a6 6 0 1 0-12 0z";
        const DIAMOND: &str = "M0-6.5L6.5 0L0 6.5L-6.5 0z";
        match self {
            Self::Fenced => ("fenced", CIRCLE, "node self-fenced"),
            Self::QuorumLost => ("quorum-lost", DIAMOND, "quorum lost: the node must self-fence"),
            Self::QuorumKept => ("quorum-kept", DIAMOND, "quorum kept"),
            Self::Fault => ("disk-fault", "M-5-5h10v10h-10z", "disk faults injected"),
            Self::Warning => ("warning", CIRCLE, "warning"),
            Self::Rejected => ("rejected", "M0-6L6 5H-6z", "rejected operation"),
            Self::TreeChanged => ("tree-changed", "M-4-4h8v8h-8z", "change to the configfs tree"),
        }
    }
}

pub(super) const STATES: [RowState; 8] = [
    RowState::Running,
    RowState::Up,
    RowState::Connected,
    RowState::Silent,
    RowState::Held,
    RowState::Late,
    RowState::Mounted,
    RowState::Recovering,
];

/// Returns the CSS class of a state's bars, their offset from the top of the row, their height, and the
/// legend text.
pub(super) fn bar_style(state: RowState, subject: Subject) -> (&'static str, f64, f64, &'static str) {
    let (running, up) = match subject {
        Subject::Nodes => ("daemon running", "node up (disk heartbeat or symlink)"),
        Subject::Resources => ("node powered on", "resource active"),
    };
    match state {
        RowState::Running => ("running", 22.0, 2.0, running),
        RowState::Up => ("up", 3.0, 9.0, up),
        RowState::Connected => ("connected", 14.0, 4.0, "connected"),
        RowState::Silent => ("silent", 14.0, 4.0, "connected, but no traffic"),
        RowState::Held => ("held", 13.0, 6.0, "quorum hold (heartbeat and connection state disagree)"),
        RowState::Late => ("late", 3.0, 9.0, "heartbeat writes failing or hung"),
        RowState::Mounted => ("mounted", 4.0, 5.0, "volume mounted"),
        RowState::Recovering => {
            ("recovering", 3.0, 7.0, "recovering a dead node (most file system calls block)")
        }
    }
}
