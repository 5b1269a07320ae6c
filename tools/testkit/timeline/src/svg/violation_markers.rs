//! Draws violations: a headline above the chart, and a labeled marker on the row where each one happened.

use std::collections::BTreeMap;

use uo2cb_sys::word_wrap::wrap_text;

use super::{Axis, FONT_SIZE, LEFT, LINE_HEIGHT, RIGHT, Shape, WIDTH, ellipsize, interval_packing, width};
use crate::node_history::{History, RowKey};
use crate::violations::Violation;

/// The SVG path of a violation marker, an octagon with an exclamation mark cut out. `RADIUS` is half its
/// width.
const MARKER: &str = "M-3.7-9h7.4L9-3.7v7.4L3.7 9h-7.4L-9 3.7v-7.4zM-1.3-5.5v7h2.6v-7zM-1.3 3v2.6h2.6V3z";
const RADIUS: f64 = 9.0;
const LABEL_HEIGHT: f64 = 18.0;
const PADDING: f64 = 6.0;
const MAX_LABEL_WIDTH: f64 = 400.0;
/// The maximum number of label lines below a row. A violation whose label does not fit into these lines gets
/// only a marker.
const MAX_LABEL_LANES: usize = 4;

pub(super) struct Markers<'a> {
    axis: Axis,
    /// The violations of each row. A key consists of a log's index and a row of that log. The key `None`
    /// stands for the cluster as a whole.
    rows: BTreeMap<Option<(usize, RowKey)>, Vec<&'a Violation>>,
}

impl<'a> Markers<'a> {
    /// `violations` must be sorted by time.
    pub(super) fn new(violations: &'a [Violation], logs: &[&History], axis: Axis) -> Self {
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for violation in violations {
            let mut keys: Vec<_> = violation.rows(logs).into_iter().map(Some).collect();
            if keys.is_empty() {
                keys.push(None);
            }
            for key in keys {
                rows.entry(key).or_default().push(violation);
            }
        }
        Self { axis, rows }
    }

    fn on(&self, row: Option<(usize, &RowKey)>) -> &[&'a Violation] {
        self.rows.get(&row.map(|(log, key)| (log, key.clone()))).map_or(&[], Vec::as_slice)
    }

    pub(super) fn covers(&self, log: usize, key: &RowKey, left: f64, right: f64) -> bool {
        let on_row = self.on(Some((log, key)));
        let next = on_row.partition_point(|violation| self.axis.x(violation.at) + RADIUS < left);
        on_row.get(next).is_some_and(|violation| self.axis.x(violation.at) - RADIUS <= right)
    }

    /// Draws a row for the violations that belong to no node. Returns the y coordinate of the next free line.
    pub(super) fn draw_cluster_row(&self, top: f64, shapes: &mut Vec<Shape>) -> f64 {
        if self.on(None).is_empty() {
            return top;
        }
        shapes.push(Shape::text(0.0, top + 20.0, "log", "whole cluster"));
        self.draw(None, top + 16.0, top + 27.0, shapes)
    }

    /// Draws the markers of a row at height `y`, and their labels below `bottom`. Returns the y coordinate of
    /// the next free line.
    pub(super) fn draw(
        &self,
        row: Option<(usize, &RowKey)>,
        y: f64,
        bottom: f64,
        shapes: &mut Vec<Shape>,
    ) -> f64 {
        let violations = self.on(row);
        let labels: Vec<_> = violations.iter().map(|violation| self.label(violation)).collect();
        let assigned =
            interval_packing::assign(&labels.iter().map(|(extent, _)| *extent).collect::<Vec<_>>());

        for ((violation, ((left, right), text)), lane) in violations.iter().zip(labels).zip(&assigned) {
            let x = self.axis.x(violation.at);
            let title = tooltip(violation, self.axis);
            shapes.push(Shape::Symbol { x, y, class: "violation", path: MARKER, title: title.clone() });
            if *lane < MAX_LABEL_LANES {
                let top = bottom + (LABEL_HEIGHT + 2.0) * *lane as f64;
                shapes.push(Shape::Bar {
                    x: left,
                    y: top,
                    width: right - left,
                    height: LABEL_HEIGHT,
                    class: "violation-box".into(),
                    title: title.clone(),
                });
                shapes.push(Shape::Text {
                    x: left + PADDING,
                    y: top + 13.0,
                    class: "violation-name",
                    text,
                    title,
                });
            }
        }
        bottom + (LABEL_HEIGHT + 2.0) * interval_packing::count(&assigned).min(MAX_LABEL_LANES) as f64
    }

    /// The extent and text of a label, which is centered below its marker if there is room.
    fn label(&self, violation: &Violation) -> ((f64, f64), String) {
        let time = self.axis.zero.map(|_| format!(" at {}", self.axis.instant(violation.at)));
        let text = ellipsize(&violation.name, MAX_LABEL_WIDTH) + &time.unwrap_or_default();
        let room = width(&text) + PADDING;
        let left = (self.axis.x(violation.at) - room / 2.0).clamp(LEFT, WIDTH - room);
        ((left, left + room), text)
    }
}

/// Describes the first violation at the top of the chart. Returns the y coordinate of the next free line.
pub(super) fn draw_headline(violations: &[Violation], axis: Axis, shapes: &mut Vec<Shape>) -> f64 {
    let Some(first) = violations.first() else { return 0.0 };
    let heading = match violations.len() {
        1 => "violation".to_owned(),
        count => format!("first of {count} violations"),
    };
    shapes.push(Shape::text(0.0, LINE_HEIGHT - 4.0, "log", heading));

    let mut y = 0.0;
    let headline = format!("{}, at {}", first.summary(), axis.instant(first.at));
    for line in wrap_text(&headline, ((RIGHT - LEFT) / FONT_SIZE / 0.6) as usize) {
        y += LINE_HEIGHT;
        let text = ellipsize(&line, RIGHT - LEFT);
        let title = tooltip(first, axis);
        shapes.push(Shape::Text { x: LEFT, y: y - 4.0, class: "headline", text, title });
    }
    y + 8.0
}

/// A vertical line at the time of the first violation. It crosses the bars of the faults that were active.
pub(super) fn guide_line(violations: &[Violation], axis: Axis, top: f64, bottom: f64) -> Option<Shape> {
    Some(Shape::bar(axis.x(violations.first()?.at) - 0.75, top, 1.5, bottom - top, "violation-line"))
}

pub(super) fn legend() -> (Shape, &'static str) {
    (Shape::Symbol { x: RADIUS, y: 8.0, class: "violation", path: MARKER, title: String::new() }, "violation")
}

fn tooltip(violation: &Violation, axis: Axis) -> String {
    format!("{}\nat {}", violation.summary(), axis.instant(violation.at))
}
