//! Lays out and draws the screen. Uses only ASCII, which every terminal can display.

use std::time::Instant;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::Modifier;
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Row, Table};

use super::cell_text::{self, BOLD, Cells, DIM};
use super::model::{Daemon, Daemons};

const CONNECTION_WIDTH: u16 = 30;
const MIN_REGION_WIDTH: u16 = 19;
const MAX_REGION_WIDTH: u16 = 34;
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
const HEADER_LINES: u16 = 3;

fn title(text: &str, width: u16) -> Line<'static> {
    let width = usize::from(width);
    Line::styled(format!("{text:<width$}"), BOLD.add_modifier(Modifier::REVERSED))
}

pub(super) fn draw(frame: &mut Frame<'_>, nodes: &mut Daemons, now: Instant) {
    let area = frame.area();
    let (mut row, mut region) = (nodes.row, nodes.region);
    let all = nodes.sorted();
    let selected = nodes.selected();
    let Some(index) = all.iter().position(|(id, _)| Some(*id) == selected) else {
        let lines = [
            title("uo2cb top", area.width),
            Line::raw("No nodes are running. Start one with: uo2cb mount DIR"),
            Line::raw("Nodes appear here as soon as they start."),
            Line::styled("q: quit", DIM),
        ];
        return frame.render_widget(Text::from_iter(lines), area);
    };
    let node = all[index].1;
    let [top, middle, keys] =
        Layout::vertical([Constraint::Length(2), Constraint::Fill(1), Constraint::Length(1)]).areas(area);
    let about = Line::raw(cell_text::header(node));
    frame.render_widget(Text::from_iter([tabs(&all, index, area.width, now), about]), top);
    body(frame, middle, node, &mut row, &mut region, now);
    frame.render_widget(Line::styled(KEYS, DIM), keys);
    (nodes.row, nodes.region) = (row, region);
}

/// A line with one tab per daemon. If they do not all fit, the first tabs are omitted so that the selected
/// one is visible.
fn tabs(all: &[(usize, &Daemon)], selected: usize, width: u16, now: Instant) -> Line<'static> {
    let tabs: Vec<_> = all.iter().map(|(_, node)| cell_text::tab(node, now)).collect();
    let room = usize::from(width).saturating_sub("Seen by <  >".len());
    let fits = |from: usize| tabs[from..=selected].iter().map(|tab| tab.width() + 2).sum::<usize>() <= room;
    let from = (0..selected).find(|from| fits(*from)).unwrap_or(selected);
    let mut line = Line::from(Span::raw(if from > 0 { "Seen by < " } else { "Seen by " }));
    for (index, tab) in tabs.into_iter().enumerate().skip(from) {
        if index == selected {
            let style = tab.style.remove_modifier(Modifier::DIM).add_modifier(Modifier::BOLD);
            line.push_span(Span::styled(format!("[{}]", tab.content), style));
        } else {
            line.push_span(Span::styled(format!(" {} ", tab.content), tab.style));
        }
    }
    line
}

/// Draws the table, the notices and the events.
fn body(frame: &mut Frame<'_>, area: Rect, node: &Daemon, row: &mut usize, region: &mut usize, now: Instant) {
    let regions: Vec<_> = node.status.regions.iter().collect();
    // The first column's width and the number of visible regions depend on each other. Size the column for
    // all regions that could be visible.
    let max_columns = usize::from(area.width.div_ceil(MIN_REGION_WIDTH));
    let candidates: Vec<_> = regions.iter().skip(*region).take(max_columns).copied().collect();
    let members = cell_text::members(&node.status, &candidates);
    let names = members.iter().map(|member| member.name.len() + 2).max().unwrap_or(0);
    let first = u16::try_from(names).unwrap_or(u16::MAX).min(area.width / 3).max(10);
    let room = area.width.saturating_sub(first + CONNECTION_WIDTH);
    let fit = usize::from(room / MIN_REGION_WIDTH).max(1);
    *region = (*region).min(regions.len().saturating_sub(fit));
    let shown: Vec<_> = regions.iter().skip(*region).take(fit).copied().collect();
    let width =
        (room / u16::try_from(shown.len().max(1)).unwrap_or(1)).clamp(MIN_REGION_WIDTH, MAX_REGION_WIDTH);
    let members = cell_text::members(&node.status, &shown);

    let notices = cell_text::notices(node, now);
    let notices = notices.iter().flat_map(|notice| cell_text::wrapped(notice, area.width.into()));
    // Reserve space for the table header and for the one-line heading above the events.
    let free = usize::from(area.height.saturating_sub(HEADER_LINES + 1));
    let notices: Vec<_> = notices.take(free / 3).collect();
    let events = node.events();
    let rows =
        members.len().min(free.saturating_sub(notices.len() + MIN_EVENT_LINES.min(events.len()))).max(1);
    *row = (*row).min(members.len().saturating_sub(rows));

    let spacious = free >= rows + notices.len() + PREFERRED_EVENT_LINES + 4;
    let gap = usize::from(spacious);
    let hidden = |from: usize, shown: usize, all: usize, what: &str| {
        let range = format!("{what} {}-{} of {all}", from + 1, from + shown);
        if shown < all { range } else { String::new() }
    };
    let head = |title: &str, below: Span<'static>, columns: &str| {
        Text::from_iter([
            Line::styled(title.to_owned(), BOLD),
            Line::from(below),
            Line::styled(columns.to_owned(), BOLD),
        ])
    };
    let mut heads = vec![
        head("", Span::default(), "NODE"),
        head(
            "CONNECTION",
            Span::styled(hidden(*region, shown.len(), regions.len(), "regions"), DIM),
            &format!("{:<10} {AGE_COLUMNS}", "STATE"),
        ),
    ];
    heads.extend(shown.iter().map(|region| {
        let long = format!("REGION {}", region.name);
        let title = if long.len() < width.into() { &long } else { &region.name };
        let columns = if region.disk.is_some() { AGE_COLUMNS } else { "STATE" };
        head(title, cell_text::phase(&node.status, region), columns)
    }));
    if shown.is_empty() {
        heads.push(head("", Span::styled("no region yet", DIM), ""));
    }
    let cells = Cells::new(node, now);
    let lines = members.iter().skip(*row).take(rows).map(|member| {
        let beats = shown.iter().map(|region| cells.heartbeat(region, member));
        Row::new([Span::raw(member.name.as_str()), cells.connection(member)].into_iter().chain(beats))
    });
    let widths = [first, CONNECTION_WIDTH].into_iter().chain(heads.iter().skip(2).map(|_| width));
    let table = Table::new(lines, widths.map(|width| width - 1)).header(Row::new(heads).height(HEADER_LINES));
    let heights = [gap, rows + usize::from(HEADER_LINES)]
        .map(|height| Constraint::Length(height.try_into().unwrap_or(u16::MAX)));
    let [_, middle, bottom] = Layout::vertical([heights[0], heights[1], Constraint::Fill(1)]).areas(area);
    frame.render_widget(table, middle);

    let mut lines = Vec::new();
    let empty = || std::iter::repeat_n(Line::default(), gap);
    if spacious {
        let beats = node.status.heartbeat_mode.as_deref() != Some("user");
        lines.push(Line::styled(if beats { LEGEND } else { USER_MODE_LEGEND }, DIM));
    }
    lines.extend(empty());
    if !notices.is_empty() {
        lines.extend(notices.into_iter().chain(empty()));
    }
    let hidden = hidden(*row, rows, members.len(), "nodes");
    lines.push(title(&format!("RECENT EVENTS AND REJECTED OPERATIONS (UTC)  {hidden}"), area.width));
    let remaining = usize::from(bottom.height).saturating_sub(lines.len());
    let mut latest: Vec<Line<'_>> = Vec::new();
    // Show only events that fit completely. The newest event is always shown, even if it is cut off.
    for (time, text) in events.iter().rev() {
        let text = cell_text::wrapped(&Span::raw(text), usize::from(area.width).saturating_sub(TIME_WIDTH));
        if !latest.is_empty() && latest.len() + text.len() > remaining {
            break;
        }
        let time = time.to_string();
        let time = time.get(11..19).unwrap_or_default();
        latest.extend(text.into_iter().enumerate().rev().map(|(index, line)| {
            let mut all = Line::raw(format!("{:<TIME_WIDTH$}", if index == 0 { time } else { "" }));
            all.extend(line);
            all
        }));
    }
    lines.extend(latest.into_iter().rev());
    frame.render_widget(Text::from(lines), bottom);
}
