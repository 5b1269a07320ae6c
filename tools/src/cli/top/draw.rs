//! Lays out the screen. Uses only ASCII, which every terminal can display.

use std::time::Instant;

use crossterm::style::Attribute;
use uo2cb::protocol::{Node, Region};

use super::cell_text::{self, Cells};
use super::model::{Daemon, Daemons};
use super::styled_text::{self, BOLD, DIM, Line, Span, TITLE};

const CONNECTION_WIDTH: usize = 30;
const MIN_REGION_WIDTH: usize = 19;
const MAX_REGION_WIDTH: usize = 34;
/// The event list always has room for `MIN_EVENT_LINES` lines. The legend and blank lines are shown only if
/// they leave room for `PREFERRED_EVENT_LINES` lines.
const MIN_EVENT_LINES: usize = 2;
const PREFERRED_EVENT_LINES: usize = 8;
const TIME_WIDTH: usize = 9;
const KEYS: &str = "q: quit   Tab: next node   arrows: scroll";
const LEGEND: &str = "TIMEOUT: idle timeout (connection), dead time (peer), write timeout (this node)";
/// The legend for the user heartbeat, which has neither a dead time nor a write timeout.
const USER_MODE_LEGEND: &str = "TIMEOUT: idle timeout of the connection";

/// Headings of the columns within a cell. They line up with the text of `cell_text::age`.
const AGE_COLUMNS: &str = "LAST SEEN TIMEOUT";
const HEADER_LINES: usize = 3;

/// A size in terminal columns and lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) width: usize,
    pub(super) height: usize,
}

fn title(text: &str, width: usize) -> Line {
    vec![Span::styled(text, TITLE).fit(width)]
}

/// Returns lines that fill the screen exactly. Limits the scroll position in `nodes` to what can be shown.
pub(super) fn draw(size: Size, nodes: &mut Daemons, now: Instant) -> Vec<Line> {
    let mut row = nodes.row;
    let mut region = nodes.region;
    let all = nodes.sorted();
    let selected = nodes.selected();
    let Some(index) = all.iter().position(|(id, _)| Some(*id) == selected) else {
        let lines = vec![
            title("uo2cb top", size.width),
            vec![Span::plain("No nodes are running. Start one with: uo2cb mount DIR")],
            vec![Span::plain("Nodes appear here as soon as they start.")],
            vec![Span::styled("q: quit", DIM)],
        ];
        return styled_text::fit(lines, size.width, size.height);
    };
    let node = all[index].1;

    let mut lines = vec![tabs(&all, index, size.width, now), vec![Span::plain(cell_text::header(node))]];
    let middle = Size { height: size.height.saturating_sub(lines.len() + 1), ..size };
    lines.extend(body(middle, node, &mut row, &mut region, now));
    lines.resize(size.height.saturating_sub(1), Line::new());
    lines.push(vec![Span::styled(KEYS, DIM)]);

    nodes.row = row;
    nodes.region = region;
    styled_text::fit(lines, size.width, size.height)
}

/// A line with one tab per daemon. If they do not all fit, the first tabs are omitted so that the selected
/// one is visible.
fn tabs(all: &[(usize, &Daemon)], selected: usize, width: usize, now: Instant) -> Line {
    let tabs: Vec<_> = all.iter().map(|(_, node)| cell_text::tab(node, now)).collect();
    let room = width.saturating_sub("Seen by <  >".len());
    let fits = |from: usize| tabs[from..=selected].iter().map(|tab| tab.width() + 2).sum::<usize>() <= room;
    let from = (0..selected).find(|from| fits(*from)).unwrap_or(selected);

    let mut line = vec![Span::plain(if from > 0 { "Seen by < " } else { "Seen by " })];
    for (index, Span { text, mut style }) in tabs.into_iter().enumerate().skip(from) {
        if index == selected {
            style.attributes.unset(Attribute::Dim);
            style.attributes.set(Attribute::Bold);
            line.push(Span::styled(format!("[{text}]"), style));
        } else {
            line.push(Span::styled(format!(" {text} "), style));
        }
    }
    line
}

/// The table, the notices and the events.
fn body(size: Size, node: &Daemon, row: &mut usize, region: &mut usize, now: Instant) -> Vec<Line> {
    let columns = Columns::new(node, size.width, region);
    let members = cell_text::members(&node.status, &columns.regions);

    // Reserve space for the table header and for the one-line heading above the events.
    let free = size.height.saturating_sub(HEADER_LINES + 1);
    let notices = cell_text::notices(node, now);
    let notices: Vec<_> = notices.iter().flat_map(|notice| notice.wrap(size.width)).take(free / 3).collect();
    let event_lines = MIN_EVENT_LINES.min(node.events().len());
    let rows = members.len().min(free.saturating_sub(notices.len() + event_lines)).max(1);
    *row = (*row).min(members.len().saturating_sub(rows));
    let spacious = free >= rows + notices.len() + PREFERRED_EVENT_LINES + 4;
    let gap = vec![Line::new(); usize::from(spacious)];

    let mut lines = gap.clone();
    lines.extend(columns.header(node));
    let cells = Cells::new(node, now);
    lines.extend(members.iter().skip(*row).take(rows).map(|member| columns.row(&cells, member)));
    lines.resize(gap.len() + HEADER_LINES + rows, Line::new());

    if spacious {
        let is_user_mode = node.status.heartbeat_mode.as_deref() == Some("user");
        lines.push(vec![Span::styled(if is_user_mode { USER_MODE_LEGEND } else { LEGEND }, DIM)]);
    }
    lines.extend(gap.clone());
    if !notices.is_empty() {
        lines.extend(notices.into_iter().map(|notice| vec![notice]));
        lines.extend(gap);
    }

    let range = visible_range("nodes", *row, rows, members.len());
    lines.push(title(&format!("RECENT EVENTS AND REJECTED OPERATIONS (UTC)  {range}"), size.width));
    lines.extend(latest_events(node, Size { height: size.height.saturating_sub(lines.len()), ..size }));
    lines
}

/// Text such as "nodes 3-8 of 16", which is empty if all are visible.
fn visible_range(noun: &str, first: usize, visible: usize, total: usize) -> String {
    if visible < total {
        format!("{noun} {}-{} of {total}", first + 1, first + visible)
    } else {
        String::new()
    }
}

/// The columns of the table: the node's name, its connection, and the regions that fit.
struct Columns<'a> {
    name_width: usize,
    region_width: usize,
    first_region: usize,
    regions: Vec<&'a Region>,
}

impl<'a> Columns<'a> {
    /// Lowers `first_region` if that shows more regions.
    fn new(node: &'a Daemon, width: usize, first_region: &mut usize) -> Self {
        let all = &node.status.regions;
        // The first column's width and the number of visible regions depend on each other. Size the column for
        // all regions that could be visible.
        let candidates: Vec<_> =
            all.iter().skip(*first_region).take(width.div_ceil(MIN_REGION_WIDTH)).collect();
        let members = cell_text::members(&node.status, &candidates);
        let longest_name = members.iter().map(|member| member.name.len() + 2).max().unwrap_or(0);
        let name_width = longest_name.min(width / 3).max(10);

        let room = width.saturating_sub(name_width + CONNECTION_WIDTH);
        let count = (room / MIN_REGION_WIDTH).max(1);
        *first_region = (*first_region).min(all.len().saturating_sub(count));
        let regions: Vec<_> = all.iter().skip(*first_region).take(count).collect();
        let region_width = (room / regions.len().max(1)).clamp(MIN_REGION_WIDTH, MAX_REGION_WIDTH);

        Self { name_width, region_width, first_region: *first_region, regions }
    }

    fn header(&self, node: &Daemon) -> [Line; HEADER_LINES] {
        let heading = |title: &str, below: Span, columns: &str| {
            [Span::styled(title, BOLD), below, Span::styled(columns, BOLD)]
        };
        let range =
            visible_range("regions", self.first_region, self.regions.len(), node.status.regions.len());
        let mut headings = vec![
            heading("", Span::default(), "NODE"),
            heading("CONNECTION", Span::styled(range, DIM), &format!("{:<10} {AGE_COLUMNS}", "STATE")),
        ];

        for region in &self.regions {
            let long = format!("REGION {}", region.name);
            let title = if long.len() < self.region_width { &long } else { &region.name };
            let columns = if region.disk.is_some() { AGE_COLUMNS } else { "STATE" };
            headings.push(heading(title, cell_text::phase(&node.status, region), columns));
        }
        if self.regions.is_empty() {
            headings.push(heading("", Span::styled("no region yet", DIM), ""));
        }

        std::array::from_fn(|line| self.align(headings.iter().map(|heading| heading[line].clone())))
    }

    fn row(&self, cells: &Cells<'_>, member: &Node) -> Line {
        let heartbeats = self.regions.iter().map(|region| cells.heartbeat(region, member));
        self.align([Span::plain(&member.name), cells.connection(member)].into_iter().chain(heartbeats))
    }

    /// Gives each cell the width of its column, which includes one space as a separator.
    fn align(&self, cells: impl Iterator<Item = Span>) -> Line {
        let widths =
            [self.name_width, CONNECTION_WIDTH].into_iter().chain(std::iter::repeat(self.region_width));
        cells.zip(widths).map(|(cell, width)| cell.fit(width - 1).fit(width)).collect()
    }
}

/// The latest events that fit completely, oldest first. The newest event is included even if it is too long.
fn latest_events(node: &Daemon, size: Size) -> Vec<Line> {
    let mut lines = Vec::new();
    for (time, text) in node.events().iter().rev() {
        let parts = Span::plain(text).wrap(size.width.saturating_sub(TIME_WIDTH));
        if !lines.is_empty() && lines.len() + parts.len() > size.height {
            break;
        }

        let time = time.to_string();
        for (index, part) in parts.into_iter().enumerate().rev() {
            let label = if index == 0 { time.get(11..19).unwrap_or_default() } else { "" };
            lines.push(vec![Span::plain(label).fit(TIME_WIDTH), part]);
        }
    }
    lines.reverse();
    lines
}
