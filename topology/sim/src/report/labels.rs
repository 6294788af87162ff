//! Estimates the width of labels and positions them so that they do not overlap.

/// A rectangle in a drawing.
#[derive(Clone, Copy)]
pub(super) struct Area {
    pub(super) left: f64,
    pub(super) top: f64,
    pub(super) right: f64,
    pub(super) bottom: f64,
}

impl Area {
    fn overlap(&self, other: &Self) -> f64 {
        let width = self.right.min(other.right) - self.left.max(other.left);
        let height = self.bottom.min(other.bottom) - self.top.max(other.top);
        width.max(0.0) * height.max(0.0)
    }

    fn area_outside(&self, frame: &Self) -> f64 {
        let own = (self.right - self.left) * (self.bottom - self.top);
        own - self.overlap(frame)
    }
}

/// Estimates the width of sans-serif text. No font metrics are available, so this assumes 0.58 em
/// per character, slightly more than the average.
pub(super) fn width(text: &str, size: f64) -> f64 {
    text.chars().count() as f64 * size * 0.58
}

/// Estimates the width of bold text.
pub(super) fn width_bold(text: &str, size: f64) -> f64 {
    width(text, size) * 1.18
}

/// The occupied parts of a drawing.
pub(super) struct LabelLayout {
    frame: Area,
    /// Each occupied area, with the cost of overlapping it.
    areas: Vec<(Area, f64)>,
}

/// Cost of overlapping a line. It is lower than the cost of overlapping text.
const LINE_COST: f64 = 1.5;
/// Lines are approximated as chains of squares of this size.
const LINE_STEP: f64 = 6.0;

impl LabelLayout {
    /// Creates an empty layout within `frame`.
    pub(super) fn new(frame: Area) -> Self {
        Self { frame, areas: Vec::new() }
    }

    /// Marks an area as occupied.
    pub(super) fn occupy(&mut self, area: Area) {
        self.areas.push((area, 3.0));
    }

    /// Marks the line between two points as occupied.
    pub(super) fn occupy_line(&mut self, from: (f64, f64), to: (f64, f64)) {
        let (dx, dy) = (to.0 - from.0, to.1 - from.1);
        let steps = (dx.hypot(dy) / LINE_STEP).clamp(1.0, 400.0) as u32;
        for step in 0..steps {
            let share = f64::from(step) / f64::from(steps);
            let (x, y) = (from.0 + dx * share, from.1 + dy * share);
            self.areas.push((
                Area { left: x - 3.0, top: y - 3.0, right: x + 3.0, bottom: y + 3.0 },
                LINE_COST,
            ));
        }
    }

    /// Occupies the candidate with the least overlap and returns its index. Ties go to the earlier
    /// candidate.
    pub(super) fn occupy_best(&mut self, candidates: &[Area]) -> usize {
        let (mut best, mut min_cost) = (0, f64::INFINITY);
        for (index, candidate) in candidates.iter().enumerate() {
            let overlap_cost: f64 =
                self.areas.iter().map(|(area, cost)| area.overlap(candidate) * cost).sum();
            // A label outside the frame is unreadable, so penalize it heavily.
            let cost = overlap_cost + 12.0 * candidate.area_outside(&self.frame);
            if cost + 0.5 < min_cost {
                (best, min_cost) = (index, cost);
            }
        }
        if let Some(area) = candidates.get(best) {
            self.areas.push((*area, 3.0));
        }
        best
    }
}
