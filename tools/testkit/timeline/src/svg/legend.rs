//! The legend below the chart.

use super::shapes::{MarkKind, STATES, Shape, bar_style};
use super::{FONT_SIZE, LINE_HEIGHT, NOTCH_MEANING, RIGHT, fault_bars, notch, violation_markers, width};
use crate::terminology::Subject;

const SAMPLE_WIDTH: f64 = 18.0;

/// Returns a sample at the origin, and its meaning, for each kind of shape in `shapes`.
fn legend_items(subject: Subject, shapes: &[Shape]) -> Vec<(Shape, &'static str)> {
    let has_shape = |test: &dyn Fn(&Shape) -> bool| shapes.iter().any(test);
    let mut items: Vec<_> = [violation_markers::legend()].into_iter().chain(fault_bars::legend()).collect();
    items.retain(|(sample, _)| has_shape(&|shape| shape.class() == sample.class()));

    for state in STATES {
        let (class, _, height, meaning) = bar_style(state, subject);
        if has_shape(&|shape| matches!(shape, Shape::Bar { class: found, .. } if found == class)) {
            items.push((Shape::bar(0.0, 8.0 - height / 2.0, SAMPLE_WIDTH, height, class), meaning));
        }
    }

    if has_shape(&|shape| shape.class() == Some("notch")) {
        items.push((notch(SAMPLE_WIDTH / 2.0, 3.5, 9.0, String::new()), NOTCH_MEANING));
    }

    for kind in MarkKind::ALL {
        if has_shape(&|shape| matches!(shape, Shape::Mark { kind: found, .. } if *found == kind)) {
            let title = String::new();
            items.push((Shape::Mark { x: 9.0, y: 8.0, kind, count: 1, title }, kind.style().2));
        }
    }

    if has_shape(&|shape| matches!(shape, Shape::Bar { class, .. } if class.ends_with("uncertain"))) {
        let sample = Shape::bar(0.0, 3.5, SAMPLE_WIDTH, 9.0, "up uncertain");
        items.push((sample, "last known state (no later log entries)"));
    }
    items
}

/// Draws a legend for the kinds of shapes that occur in the chart. Returns the y coordinate of the next free
/// line.
pub(super) fn draw_legend(mut y: f64, subject: Subject, shapes: &mut Vec<Shape>) -> f64 {
    let mut x = 0.0;
    for (mut sample, meaning) in legend_items(subject, shapes) {
        let room = SAMPLE_WIDTH + 6.0 + width(meaning);
        if x + room > RIGHT {
            x = 0.0;
            y = y + LINE_HEIGHT + 2.0;
        }

        if let Shape::Bar { x: left, y: top, .. }
        | Shape::Mark { x: left, y: top, .. }
        | Shape::Symbol { x: left, y: top, .. } = &mut sample
        {
            *left += x;
            *top += y;
        }
        shapes.push(sample);
        shapes.push(Shape::text(x + SAMPLE_WIDTH + 6.0, y + 12.0, "legend", meaning));
        x += room + FONT_SIZE;
    }
    y + LINE_HEIGHT + 4.0
}
