//! Renders the chart as a self-contained SVG image. Time runs from left to right, and each log has its own
//! group of rows.

mod axis;
mod fault_bars;
mod interval_packing;
mod legend;
mod shapes;
mod violation_markers;

use std::collections::VecDeque;

use uo2cb_sys::escape::escape_xml;

use self::legend::draw_legend;
use self::shapes::{MarkKind, STATES, Shape, bar_style};

pub(super) use self::axis::Axis;
use self::violation_markers::Markers;
use super::fault_intervals::Fault;
use super::log_entry::EntryKind;
use super::node_history::{Event, History, RowKey, RowState, Span, subject};
use super::terminology::Subject;
use super::violations::Violation;

/// Identifies a file as a chart of uo2cb. Files of earlier releases have the same text.
pub(super) const SIGNATURE: &str = " class=\"timeline\" viewBox=\"-8 -4 ";

/// The style rules, which refer to [`COLORS`] as `var(--NAME)`.
const STYLE: &str = include_str!("svg.css");
/// Each color's name, its value for light screens and print, and its value for dark screens.
const COLORS: [(&str, &str, &str); 14] = [
    ("paper", "#fff", "#0d1117"),
    ("ink", "#1f2328", "#e6edf3"),
    ("soft", "#59636e", "#9198a1"),
    ("grid", "#e4e8ec", "#262c35"),
    ("fault", "#ffdfa8", "#573400"),
    ("up", "#2da44e", "#3fb950"),
    ("connected", "#54a0e8", "#4493f8"),
    ("silent", "#e9c04f", "#e9c46a"),
    ("held", "#dc4f00", "#f0602c"),
    ("late", "#dc4f00", "#f0602c"),
    ("bad", "#cf222e", "#f85149"),
    ("good", "#6e56cf", "#a48bf5"),
    ("fault-edge", "#b35c00", "#f0a040"),
    ("fence", "#e0d8fb", "#352a63"),
];

// All lengths are in pixels at full size.
const WIDTH: f64 = 1320.0;
/// The left end of the time axis. Row names are drawn to the left of it.
const LEFT: f64 = 190.0;
/// The right end of the time axis. The margin has room for the label of a down event at the very end.
const RIGHT: f64 = 1184.0;
const FONT_SIZE: f64 = 12.0;
const LINE_HEIGHT: f64 = 16.0;
const ROW_HEIGHT: f64 = 23.0;
const INDENT: f64 = 18.0;
/// Shorter bars are widened so that they remain visible.
const MIN_BAR_WIDTH: f64 = 2.0;
/// A notch marks each gap between two bars that is narrower than this.
const NOTCH_WIDTH: f64 = 3.0;
const NOTCH_MEANING: &str = "brief interruption, such as down and up again";
/// Marks that are closer together than this are merged.
const MIN_MARK_DISTANCE: f64 = 14.0;
const MAX_TOOLTIP_EVENTS: usize = 12;

/// Renders the chart as an `<svg>` element, which can be embedded in a page or saved as a file.
pub(super) fn render(
    logs: &[&History],
    faults: &[Fault],
    violations: &[Violation],
    axis: Axis,
    description: &str,
) -> String {
    let (shapes, height) = shapes(logs, faults, violations, axis);
    let style = style_sheet();
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\"{SIGNATURE}{} {:.0}\" role=\"img\" \
         aria-label=\"{}\">\n<style>\n{style}</style>\n<rect class=\"paper\" x=\"-8\" y=\"-4\" width=\"100%\" height=\"100%\"/>\n",
        WIDTH + 16.0,
        height + 8.0,
        escape_xml(description)
    );
    for shape in &shapes {
        // Writing to a string cannot fail.
        let _ = shape.write(&mut out);
    }
    out + "</svg>\n"
}

/// Returns the style rules with literal colors. librsvg has no CSS variables, and would paint everything black.
fn style_sheet() -> String {
    let mut light = STYLE.to_owned();
    let mut dark = STYLE.to_owned();
    for (name, light_color, dark_color) in COLORS {
        let variable = format!("var(--{name})");
        light = light.replace(&variable, light_color);
        dark = dark.replace(&variable, dark_color);
    }
    format!("{light}@media screen and (prefers-color-scheme: dark) {{\n{dark}}}\n")
}

/// Returns the chart's shapes and its height.
fn shapes(logs: &[&History], faults: &[Fault], violations: &[Violation], axis: Axis) -> (Vec<Shape>, f64) {
    let mut shapes = Vec::new();
    let markers = Markers::new(violations, logs, axis);
    let top = violation_markers::draw_headline(violations, axis, &mut shapes);
    let top = axis.draw(top, &mut shapes);
    let mut y = fault_bars::draw(faults, axis, top, &mut shapes);
    y = markers.draw_cluster_row(y, &mut shapes);
    for (index, log) in logs.iter().enumerate() {
        y = draw_log(log, index, &markers, axis, y + 4.0, &mut shapes);
    }
    let grid = axis.ticks().into_iter().map(|tick| Shape::bar(tick.x, top, 1.0, y - top, "grid"));
    let mut shapes: Vec<_> = grid
        .chain(axis.idle_band(top, y))
        .chain(shapes)
        .chain(violation_markers::guide_line(violations, axis, top, y))
        .collect();
    shapes.sort_by_key(Shape::layer);
    y = draw_legend(y + 14.0, subject(logs.iter().copied()), &mut shapes);
    (shapes, y)
}

/// Draws the rows of the log at position `index`. Returns the y coordinate of the next free line.
fn draw_log(
    log: &History,
    index: usize,
    markers: &Markers<'_>,
    axis: Axis,
    mut y: f64,
    shapes: &mut Vec<Shape>,
) -> f64 {
    let title = format!("Events of {}, read from {}", log.title(), log.source);
    let text = ellipsize(&format!("{} {}", log.subject.node_label(), log.title()), LEFT - FONT_SIZE);
    shapes.push(Shape::Text { x: 0.0, y: y + 27.0, class: "log", text, title });
    if let Some(daemon) = log.rows.get(&RowKey::Daemon) {
        draw_bars(log, axis, daemon, RowState::Running, y, shapes);
    }
    draw_marks(log, axis, y, shapes);
    y = markers.draw(Some((index, &RowKey::Daemon)), y + 23.0, y + 34.0, shapes);

    let only_region = log.only_region();
    for (key, row) in &log.rows {
        // With a single region, a peer needs only one row. The bar for the peer's connection is drawn in that
        // row, below the bar for its symlink.
        let connection = match key {
            RowKey::Daemon => continue,
            RowKey::Node(None, node)
                if only_region.is_some()
                    && log.rows.contains_key(&RowKey::Node(only_region.cloned(), node.clone())) =>
            {
                continue;
            }
            RowKey::Node(Some(_), node) if only_region.is_some() => {
                log.rows.get(&RowKey::Node(None, node.clone()))
            }
            _ => None,
        };

        let text = row_name(log, key, LEFT - INDENT - FONT_SIZE);
        let title = row_name(log, key, f64::MAX);
        shapes.push(Shape::Text { x: INDENT, y: y + 13.0, class: "row", text, title });
        for spans in [row].into_iter().chain(connection) {
            for state in &STATES[1..] {
                draw_bars(log, axis, spans, *state, y, shapes);
            }
        }
        draw_causes(axis, row, y + 12.0, |left, right| markers.covers(index, key, left, right), shapes);
        draw_recoveries(axis, row, y + 20.0, shapes);
        y = markers.draw(Some((index, key)), y + 8.0, y + ROW_HEIGHT, shapes);
    }
    y
}

fn row_name(log: &History, key: &RowKey, max_width: f64) -> String {
    // If the row name is too long, shorten only the region name, which may be a UUID. The rest distinguishes
    // the rows and must stay visible.
    let in_region = |name: &str, region: &str| {
        format!("{name} in {}", ellipsize(region, max_width - width(name) - width(" in ")))
    };
    let name = match key {
        RowKey::Daemon => log.title(),
        RowKey::Node(None, node) if log.writer().is_some_and(|writer| writer.is_same_node(node)) => {
            format!("{}, this node", log.name(node))
        }
        RowKey::Node(None, node) => log.name(node),
        RowKey::Node(Some(resource), _) if log.subject == Subject::Resources => resource.clone(),
        RowKey::Node(Some(region), node) => in_region(&log.name(node), region),
        RowKey::Heartbeat(region) => in_region("own heartbeat", region),
        RowKey::Volume(region) => in_region("volume", region),
    };
    ellipsize(&name, max_width)
}

/// Spans that are drawn as one bar. `title` describes the first of them.
struct MergedSpans {
    x: f64,
    end: f64,
    count: u32,
    title: String,
}

/// Draws the spans of one state. Spans that are too close to distinguish are merged into one bar.
fn draw_bars(
    log: &History,
    axis: Axis,
    row: &VecDeque<Span>,
    state: RowState,
    top: f64,
    shapes: &mut Vec<Shape>,
) {
    let (class, offset, height, meaning) = bar_style(state, log.subject);
    let y = top + offset;
    let last = log.range.map_or(axis.to, |(_, last)| last);

    let writer = log.subject.log_writer();
    let mut uncertain = Vec::new();
    let mut add_uncertain = |x: f64, end: f64, title: &str| {
        if end - x > MIN_BAR_WIDTH {
            let class = format!("{class} uncertain");
            let title = title.to_owned();
            uncertain.push(Shape::Bar { x, y, width: end - x, height, class, title });
        }
    };

    let mut bars = Vec::<MergedSpans>::new();
    let mut short_gaps = Vec::new();
    let mut previous = None;
    for span in row.iter().filter(|span| span.state == state) {
        if span.to.is_some_and(|to| to < axis.from) {
            continue;
        }
        // The daemon was killed at an unknown time before the next one started.
        if let Some((to, latest_end)) = span.to.zip(span.latest_end) {
            let title = format!("{writer} was killed at an unknown time in this period");
            add_uncertain(axis.x(to), axis.x(latest_end), &title);
        }

        let x = axis.x(span.from);
        let end = axis.x(span.to.unwrap_or(last)).max(x + MIN_BAR_WIDTH).min(RIGHT + MIN_BAR_WIDTH);
        let title = format!("{meaning}\n{}\n{}", axis.period(span.from, span.to), span.text);
        if let Some(previous) = previous.replace(span) {
            if bars.last().is_some_and(|bar| x < bar.end + NOTCH_WIDTH) {
                short_gaps.push((previous, span));
            }
        }
        match bars.last_mut() {
            Some(bar) if x < bar.end + 0.5 => {
                bar.end = end.max(bar.end);
                bar.count += 1;
            }
            _ => bars.push(MergedSpans { x, end, count: 1, title }),
        }
    }

    for MergedSpans { x, end, count, title } in bars {
        let title = if count > 1 { format!("{count} periods; the first is: {title}") } else { title };
        shapes.push(Shape::Bar { x, y, width: end - x, height, class: class.into(), title });
    }

    // If the span is still open at the end of the log, continue it as a pale bar to the end of the chart.
    if row.iter().any(|span| span.state == state && span.to.is_none()) {
        let title = format!("no later log entries: either nothing changed or {writer} was killed");
        add_uncertain(axis.x(last), axis.x(axis.to), &title);
    }
    shapes.extend(uncertain);

    if matches!(state, RowState::Running | RowState::Up | RowState::Connected | RowState::Mounted) {
        draw_notches(axis, &short_gaps, y, height, shapes);
    }
}

/// Cuts a notch into a bar for each gap between two spans that would otherwise be invisible. Gaps that are close
/// together share a notch.
fn draw_notches(axis: Axis, gaps: &[(&Span, &Span)], y: f64, height: f64, shapes: &mut Vec<Shape>) {
    let mut notches = Vec::<MergedSpans>::new();
    for (before, after) in gaps {
        let from = before.to.unwrap_or(after.from);
        // Keep the start of the earlier bar visible, however short it is.
        let x = axis.x(from).max(axis.x(before.from) + MIN_BAR_WIDTH);
        let title = format!("{NOTCH_MEANING}\n{}\n{}", axis.period(from, Some(after.from)), before.text);
        match notches.last_mut() {
            Some(notch) if (notch.x..notch.end).contains(&x) => notch.count += 1,
            _ => notches.push(MergedSpans { x, end: x + NOTCH_WIDTH * 2.0, count: 1, title }),
        }
    }

    for MergedSpans { x, count, title, .. } in notches {
        let title = if count > 1 { format!("{count} times; the first is: {title}") } else { title };
        shapes.push(notch(x, y, height, title));
    }
}

/// A notch in a bar that has this top edge and height.
fn notch(x: f64, y: f64, height: f64, title: String) -> Shape {
    Shape::Bar { x, y: y - 1.5, width: NOTCH_WIDTH, height: height + 3.0, class: "notch".into(), title }
}

/// Labels the end of each up span with the reason why the node went down, if the label fits before the next
/// up span. `is_covered(left, right)` tells whether a violation marker occupies that range of x coordinates.
fn draw_causes(
    axis: Axis,
    row: &VecDeque<Span>,
    y: f64,
    is_covered: impl Fn(f64, f64) -> bool,
    shapes: &mut Vec<Shape>,
) {
    let mut next = WIDTH;
    for span in row.iter().rev().filter(|span| span.state == RowState::Up) {
        let text = match span.cause.as_str() {
            "silent" => "heartbeat missed",
            "restarted" => "restarted",
            "stopped" => "left",
            "unlinked" => "symlink removed",
            _ => "",
        };
        let x = span.to.map_or(RIGHT, |to| axis.x(to)).max(axis.x(span.from) + MIN_BAR_WIDTH) + 5.0;
        if !text.is_empty() && x + width(text) + 5.0 < next && !is_covered(x, x + width(text)) {
            shapes.push(Shape::Text { x, y, class: "since", text: text.into(), title: span.text.clone() });
        }
        next = axis.x(span.from);
    }
}

/// Labels each recovery with the recovered node and the duration, where there is room.
fn draw_recoveries(axis: Axis, row: &VecDeque<Span>, y: f64, shapes: &mut Vec<Shape>) {
    let mut free = LEFT;
    for span in row.iter().filter(|span| span.state == RowState::Recovering && !span.cause.is_empty()) {
        let text = ellipsize(&span.cause, RIGHT - LEFT);
        let x = axis.x(span.from).min(RIGHT - width(&text));
        if x >= free && span.to.is_none_or(|to| to >= axis.from) {
            free = x + width(&text) + FONT_SIZE;
            shapes.push(Shape::Text { x, y, class: "since", text, title: span.text.clone() });
        }
    }
}

/// Events that are merged into one mark. `worst` is the most important of them, and `kind` is its kind.
struct MarkGroup<'a> {
    x: f64,
    events: Vec<&'a Event>,
    worst: &'a Event,
    kind: MarkKind,
}

/// Groups the point events that are too close for separate marks.
fn group_marks(log: &History, axis: Axis) -> Vec<MarkGroup<'_>> {
    let mut events: Vec<_> =
        log.events.iter().filter_map(|event| Some((MarkKind::of(&event.kind)?, event))).collect();
    events.sort_by_key(|(_, event)| event.at);

    let mut groups: Vec<MarkGroup<'_>> = Vec::new();
    for (kind, event) in events {
        let x = axis.x(event.at);
        match groups.last_mut().filter(|group| x < group.x + MIN_MARK_DISTANCE) {
            Some(group) => {
                group.events.push(event);
                if kind > group.kind {
                    group.worst = event;
                    group.kind = kind;
                }
            }
            None => groups.push(MarkGroup { x, events: vec![event], worst: event, kind }),
        }
    }
    groups
}

/// Draws the point events as marks on the daemon's row, with a short label where there is room.
fn draw_marks(log: &History, axis: Axis, y: f64, shapes: &mut Vec<Shape>) {
    let mut groups = group_marks(log, axis);
    for MarkGroup { x, events, kind, .. } in &groups {
        let listed = events.iter().take(MAX_TOOLTIP_EVENTS);
        let mut title: Vec<_> =
            listed.map(|event| format!("{} {}", axis.instant(event.at), event.text)).collect();
        if events.len() > MAX_TOOLTIP_EVENTS {
            title.push(format!("and {} more", events.len() - MAX_TOOLTIP_EVENTS));
        }
        let count = events.len();
        let title = title.join("\n");
        shapes.push(Shape::Mark { x: *x, y: y + 23.0, kind: *kind, count, title });
    }

    // Place the labels of the most important marks first.
    groups.sort_by_key(|group| std::cmp::Reverse(group.kind));
    let mut taken: Vec<(f64, f64)> = Vec::new();
    for MarkGroup { x, worst, .. } in &groups {
        let Some(text) = mark_label(worst) else { continue };
        let text = ellipsize(&text, 400.0);
        let label_width = width(&text);
        let x = (x - label_width / 2.0).clamp(LEFT, RIGHT - label_width);
        if taken.iter().all(|(from, to)| x + label_width + FONT_SIZE < *from || *to + FONT_SIZE < x) {
            taken.push((x, x + label_width));
            shapes.push(Shape::Text { x, y: y + 12.0, class: "caption", text, title: worst.text.clone() });
        }
    }
}

/// Returns `None` for marks that have only a tooltip.
fn mark_label(event: &Event) -> Option<String> {
    match &event.kind {
        EntryKind::Fenced(why) => Some(match why.as_str() {
            "quorum" => "self-fenced: lost quorum".into(),
            "write timeout" => "self-fenced: heartbeat write timeout".into(),
            "network" => "self-fenced: network unusable".into(),
            // Other reasons, such as an internal error, have no keyword.
            _ => event.text.clone(),
        }),
        EntryKind::Decision(true) => Some("quorum lost".into()),
        EntryKind::Decision(false) => Some("quorum kept".into()),
        EntryKind::FaultyDisk(faults) => Some(format!("disk faults: {faults}")),
        _ => None,
    }
}

/// Estimates the width of a text, erring on the wide side.
fn width(text: &str) -> f64 {
    let em = |c: char| match c {
        'i' | 'j' | 'l' | 't' | 'f' | 'r' | ' ' | '.' | ',' | ':' | ';' | '\'' | '(' | ')' | '-' => 0.4,
        'm' | 'w' | 'M' | 'W' | '@' | '%' => 0.95,
        'A'..='Z' => 0.75,
        '!'..='~' => 0.6,
        _ => 1.1,
    };
    text.chars().map(em).sum::<f64>() * FONT_SIZE
}

fn ellipsize(text: &str, max_width: f64) -> String {
    if width(text) <= max_width {
        return text.to_owned();
    }
    let mut short = String::new();
    for c in text.chars() {
        short.push(c);
        if width(&short) + width("...") > max_width {
            short.pop();
            break;
        }
    }
    short + "..."
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::log_entry::NodeId;
    use super::*;

    /// A log with `entries` pseudo-random entries of all kinds.
    fn log(seed: u64, entries: u64) -> History {
        let mut history = History::new(format!("log {seed}"));
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut at = Duration::from_secs(1_795_334_131);
        for _ in 0..entries {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let dice = random >> 33;
            at += Duration::from_millis(dice % 3_000);
            let name =
                Some("a very long name of a node <script> \u{4e2d}\u{6587}".repeat(1 + dice as usize % 2));
            let node = NodeId { num: (dice % 5) as u8, name };
            let region = (dice % 3 == 0).then(|| "region".repeat(9));
            let silent = Duration::from_millis(dice % 9_000);

            let kind = match dice % 14 {
                0 | 1 => EntryKind::Node { node, region, up: true, cause: "beats".into() },
                2 => EntryKind::Node { node, region, up: false, cause: "silent".into() },
                3 => EntryKind::Connected { node, by_this_node: true, port: None },
                4 => EntryKind::Disconnected(node),
                5 => EntryKind::Silent(node, silent),
                6 => EntryKind::Held(node, dice % 3 == 0),
                7 => EntryKind::Decision(dice % 3 == 0),
                8 => EntryKind::Late { region: "R".into(), silent },
                9 if dice % 5 == 0 => EntryKind::TreeChanged,
                9 => EntryKind::Rejected,
                11 => EntryKind::Mounted { region: "R".into(), mounted: dice % 3 > 0 },
                12 => EntryKind::Recovery { region: "R".into(), node, took: None },
                13 => EntryKind::Recovery { region: "R".into(), node, took: Some(silent) },
                _ => EntryKind::FaultyDisk("hang=write@30s..".into()),
            };
            history.add_at(at, "text", kind);
        }
        history.finish();
        history
    }

    struct BoundingBox {
        left: f64,
        top: f64,
        right: f64,
        bottom: f64,
    }

    /// The bounding boxes of all shapes other than bars.
    fn bounding_boxes(shapes: &[Shape]) -> Vec<(BoundingBox, &Shape)> {
        let bounding_box = |shape: &Shape| match shape {
            Shape::Text { x, y, text, .. } => Some(BoundingBox {
                left: *x,
                top: y - FONT_SIZE * 0.8,
                right: x + width(text),
                bottom: y + 3.0,
            }),
            Shape::Mark { x, y, .. } => {
                Some(BoundingBox { left: x - 6.5, top: y - 6.5, right: x + 6.5, bottom: y + 6.5 })
            }
            Shape::Symbol { x, y, .. } => {
                Some(BoundingBox { left: x - 5.0, top: y - 8.0, right: x + 5.0, bottom: y + 8.0 })
            }
            Shape::Bar { .. } => None,
        };
        shapes.iter().filter_map(|shape| Some((bounding_box(shape)?, shape))).collect()
    }

    #[test]
    fn nothing_overlaps_and_nothing_is_outside() {
        for (logs, entries) in [(1, 1), (1, 40), (2, 300), (5, 30), (1, 5_000)] {
            let logs: Vec<_> = (1..=logs).map(|seed| log(seed, entries)).collect();
            let range = logs.iter().filter_map(|log| log.range);
            let (first, last) = range.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap();
            let faults: Vec<_> = (0..30)
                .map(|number: u32| Fault {
                    text: format!("cable {number} pulled"),
                    from: first + (last - first) * number / 30,
                    // The faults cycle through four kinds: never healed, instantaneous, short and long.
                    to: (number % 4 > 0)
                        .then(|| first + (last - first) * (number + (number % 4 - 1).pow(2)).min(30) / 30),
                    ..Fault::default()
                })
                .collect();

            let (shapes, height) =
                shapes(&logs.iter().collect::<Vec<_>>(), &faults, &[], Axis::new(first, last));

            let boxes = bounding_boxes(&shapes);
            for (index, (one, shape)) in boxes.iter().enumerate() {
                assert!(one.left >= 0.0, "left of the chart: {shape:?}");
                assert!(one.right <= WIDTH, "right of the chart: {shape:?}");
                assert!(one.bottom <= height, "below the chart: {shape:?}");
                for (other, next) in &boxes[index + 1..] {
                    let disjoint = one.right <= other.left
                        || other.right <= one.left
                        || one.bottom <= other.top
                        || other.bottom <= one.top;
                    assert!(disjoint, "{shape:?} and {next:?}");
                }
            }

            for shape in &shapes {
                if let Shape::Bar { x, y, width, height: tall, .. } = shape {
                    assert!(*x >= 0.0, "left of the chart: {shape:?}");
                    assert!(x + width <= WIDTH, "right of the chart: {shape:?}");
                    assert!(y + tall <= height, "below the chart: {shape:?}");
                }
            }
        }
    }

    #[test]
    fn the_legend_lists_only_shapes_in_the_chart() {
        let shapes = |entries: u64| {
            let log = log(3, entries);
            let (first, last) = log.range.unwrap();
            shapes(&[&log], &[], &[], Axis::new(first, last)).0
        };
        let few = shapes(1);
        let many = shapes(300);
        assert!(many.len() > few.len());

        let text = |wanted: &str| {
            many.iter().any(|shape| matches!(shape, Shape::Text { text, .. } if text == wanted))
        };
        for kind in MarkKind::ALL {
            let has =
                many.iter().any(|shape| matches!(shape, Shape::Mark { kind: found, .. } if *found == kind));
            let expected = kind != MarkKind::Fenced && kind != MarkKind::Warning;
            assert_eq!(has, expected, "{kind:?}");
            assert_eq!(text(kind.style().2), has, "{kind:?}");
        }
        for state in [RowState::Held, RowState::Late] {
            assert!(text(bar_style(state, Subject::Nodes).3));
        }
    }

    #[test]
    fn gaps_in_a_pacemaker_log_are_explained_without_the_daemon() {
        let start = Duration::from_secs(1_795_334_131);
        let mut log = History::new("n1.log");
        log.subject = Subject::Resources;
        // The node boots twice, and neither boot logs its end.
        for second in [0, 10] {
            log.add_at(start + Duration::from_secs(second), "node booted", EntryKind::DaemonStarted);
        }
        log.finish();

        let (shapes, _) = shapes(&[&log], &[], &[], Axis::new(start, start + Duration::from_secs(20)));
        let gaps = shapes.iter().filter_map(|shape| match shape {
            Shape::Bar { class, title, .. } if class == "running uncertain" => Some(title.as_str()),
            _ => None,
        });
        assert_eq!(
            gaps.collect::<Vec<_>>(),
            [
                "the node was killed at an unknown time in this period",
                "no later log entries: either nothing changed or the node was killed"
            ]
        );
    }

    #[test]
    fn markup_and_control_characters_are_escaped() {
        assert_eq!(
            escape_xml("<script>\"&'\u{0}\u{1b}</script>"),
            "&lt;script&gt;&quot;&amp;&#39;\\u{0}\\u{1b}&lt;/script&gt;"
        );
    }
}
