//! Distributes horizontal extents over lanes so that extents in the same lane do not overlap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The minimum distance between two extents in a lane, in pixels.
const GAP: f64 = 4.0;

/// Returns the lane of each `(left, right)` extent, using the fewest lanes. Takes O(n log n) time.
pub(super) fn assign(extents: &[(f64, f64)]) -> Vec<usize> {
    let mut order: Vec<_> = (0..extents.len()).collect();
    order.sort_by(|a, b| extents[*a].0.total_cmp(&extents[*b].0));
    let mut lanes = vec![0; extents.len()];

    // Two min-heaps. `occupied` orders its lanes by the x coordinate at which they become free. `free` orders
    // its lanes by lane number.
    let mut occupied = BinaryHeap::<Reverse<(i64, usize)>>::new();
    let mut free = BinaryHeap::new();
    for index in order {
        let (left, right) = extents[index];
        while let Some(&Reverse((_, lane))) = occupied.peek().filter(|next| next.0.0 as f64 <= left) {
            occupied.pop();
            free.push(Reverse(lane));
        }
        lanes[index] = free.pop().map_or(occupied.len(), |Reverse(lane)| lane);
        occupied.push(Reverse(((right + GAP).ceil() as i64, lanes[index])));
    }
    lanes
}

pub(super) fn count(lanes: &[usize]) -> usize {
    lanes.iter().max().map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_free_lane_is_reused() {
        let lanes = assign(&[(0.0, 50.0), (200.0, 210.0), (10.0, 100.0), (10.0, 20.0), (52.0, 60.0)]);
        assert_eq!(count(&lanes), 3);
        assert_eq!(lanes, vec![0, 0, 1, 2, 2]);
        assert_eq!(count(&assign(&[])), 0);
    }
}
