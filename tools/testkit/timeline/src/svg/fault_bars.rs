//! Draws one labeled bar for each fault, fence and mount, in lanes above the nodes.

use super::{Axis, LEFT, MIN_BAR_WIDTH, RIGHT, Shape, ellipsize, interval_packing, width};
use crate::fault_intervals::Fault;

const LANE_HEIGHT: f64 = 21.0;
const BAR_HEIGHT: f64 = 17.0;
const PADDING: f64 = 5.0;
const MAX_LABEL_WIDTH: f64 = 480.0;
/// If there are at most this many faults, each has a lane of its own. Otherwise, faults that do not overlap
/// share a lane.
const MAX_UNSHARED_LANES: usize = 12;
/// If the labels would need more lanes than this, only labels that fit inside their bars are drawn.
const MAX_LABELED_LANES: usize = 40;

/// The SVG path of the lightning bolt that marks an instantaneous fault. `BOLT_RADIUS` is half its width.
const BOLT: &str = "M2-8L-5 1.5H-1L-2 8L5-1.5H1z";
const BOLT_RADIUS: f64 = 5.0;
/// The arrowhead at the end of a fault that was never healed.
const ARROW: &str = "M0-8.5L9 0L0 8.5z";

struct Bar<'a> {
    fault: &'a Fault,
    left: f64,
    right: f64,
    /// The x coordinate and text of the label. `None` if the label is omitted for lack of room.
    label: Option<(f64, String)>,
}

impl<'a> Bar<'a> {
    fn new(fault: &'a Fault, axis: Axis) -> Self {
        let start = axis.x(fault.from);
        let (left, right) = if fault.is_instantaneous() {
            (start - BOLT_RADIUS, start + BOLT_RADIUS)
        } else {
            (start, axis.x(fault.to.unwrap_or(axis.to)).max(start + MIN_BAR_WIDTH))
        };

        let text = match (axis.zero, fault.to) {
            (Some((zero, _)), _) => fault.label(zero),
            (None, Some(_)) => fault.text.clone(),
            (None, None) => format!("{} (not healed)", fault.text),
        };
        let text = ellipsize(&text, MAX_LABEL_WIDTH);
        let room = width(&text) + PADDING;
        let x = if left + room + PADDING <= right {
            left + PADDING
        } else if right + room <= RIGHT {
            right + PADDING
        } else {
            (left - room).max(LEFT)
        };
        Self { fault, left, right, label: Some((x, text)) }
    }

    /// The left and right x coordinates of the space that the bar and its label take up.
    fn extent(&self) -> (f64, f64) {
        let label = self.label.as_ref().map(|(x, text)| (x - PADDING, x + width(text) + PADDING));
        label.map_or((self.left, self.right), |(left, right)| (left.min(self.left), right.max(self.right)))
    }

    fn draw(self, axis: Axis, top: f64, shapes: &mut Vec<Shape>) {
        let Self { fault, left, right, label } = self;
        let title = format!("{}\n{}", fault.text, axis.period(fault.from, fault.to));
        let middle = top + BAR_HEIGHT / 2.0;
        let (class, arrow_class) = classes(fault);
        let symbol = |x, class, path| Shape::Symbol { x, y: middle, class, path, title: title.clone() };

        if fault.is_instantaneous() {
            shapes.push(symbol(left + BOLT_RADIUS, "instant", BOLT));
        } else {
            shapes.push(Shape::Bar {
                x: left,
                y: top,
                width: right - left,
                height: BAR_HEIGHT,
                class: class.into(),
                title: title.clone(),
            });
        }
        if fault.to.is_none() {
            shapes.push(symbol(right, arrow_class, ARROW));
        }
        if let Some((x, text)) = label {
            shapes.push(Shape::Text { x, y: middle + 4.0, class: "name-of-fault", text, title });
        }
    }
}

/// The CSS classes of a bar and of its arrowhead.
fn classes(fault: &Fault) -> (&'static str, &'static str) {
    if fault.is_fence() {
        ("fence", "unhealed fence")
    } else if fault.is_unfinished_request() {
        ("unfinished", "unhealed unfinished")
    } else if fault.mounted_region().is_some() {
        ("mount", "unhealed mount")
    } else {
        ("fault", "unhealed")
    }
}

/// Draws a section each for the injected faults, the fences, the unfinished requests and the mounts. Returns the y
/// coordinate of the next free line.
pub(super) fn draw(faults: &[Fault], axis: Axis, top: f64, shapes: &mut Vec<Shape>) -> f64 {
    // The axis may omit the beginning of a long log. Skip the faults that ended before the axis begins.
    let visible = faults.iter().filter(|fault| fault.to.is_none_or(|to| to >= axis.from));

    let mut top = top;
    for (heading, class) in [
        ("injected faults", "fault"),
        ("fencing", "fence"),
        ("unfinished requests", "unfinished"),
        ("mounts", "mount"),
    ] {
        let faults: Vec<_> = visible.clone().filter(|fault| classes(fault).0 == class).collect();
        top = section(heading, &faults, axis, top, shapes);
    }
    top
}

fn section(heading: &str, faults: &[&Fault], axis: Axis, top: f64, shapes: &mut Vec<Shape>) -> f64 {
    if faults.is_empty() {
        return top;
    }

    let mut bars: Vec<_> = faults.iter().map(|fault| Bar::new(fault, axis)).collect();
    let assign =
        |bars: &[Bar<'_>]| interval_packing::assign(&bars.iter().map(Bar::extent).collect::<Vec<_>>());
    let mut assigned =
        if bars.len() <= MAX_UNSHARED_LANES { (0..bars.len()).collect() } else { assign(&bars) };
    if interval_packing::count(&assigned) > MAX_LABELED_LANES {
        for bar in &mut bars {
            bar.label.take_if(|(x, _)| !(bar.left..bar.right).contains(x));
        }
        assigned = assign(&bars);
    }

    let top = top + 6.0;
    shapes.push(Shape::text(0.0, top + 13.0, "log", heading));
    for (bar, lane) in bars.into_iter().zip(&assigned) {
        bar.draw(axis, top + LANE_HEIGHT * *lane as f64, shapes);
    }
    top + LANE_HEIGHT * interval_packing::count(&assigned) as f64
}

/// The legend entries for the shapes of this module, each drawn at the origin.
pub(super) fn legend() -> [(Shape, &'static str); 6] {
    let bar = |class| Shape::bar(0.0, 2.0, 18.0, 12.0, class);
    let symbol = |x, class, path| Shape::Symbol { x, y: 8.0, class, path, title: String::new() };
    [
        (bar("fault"), "fault, from injection until healed"),
        (symbol(9.0, "instant", BOLT), "instantaneous fault"),
        (symbol(5.0, "unhealed", ARROW), "fault still active at the end"),
        (bar("fence"), "node is off after being fenced"),
        (bar("mount"), "mount, from the join until the leave"),
        (bar("unfinished"), "request that did not finish"),
    ]
}
