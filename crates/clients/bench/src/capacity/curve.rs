//! The CPU cost of a message as a function of a node's message rate. A busy node serves many
//! messages per wake-up, so each costs far less than on a lightly loaded node.

use serde::Serialize;
use serde_json::Value;

/// At least one pair of messages per second and microseconds per message, in order of rate.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Curve(pub(super) Vec<(f64, f64)>);

impl Curve {
    /// Reads the cost named `key` from the rows of `hearth bench throughput`.
    pub(super) fn from_rows(rows: &[Value], key: &str) -> Option<Self> {
        let positive = |value: &Value| value.as_f64().filter(|value| *value > 0.0);
        let point = |row: &Value| positive(&row["acks_per_s"]).zip(positive(&row[key]));
        let mut points: Vec<_> = rows.iter().filter_map(point).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        (!points.is_empty()).then_some(Self(points))
    }

    /// Interpolates on logarithmic axes. Outside the measured rates, returns the nearest cost.
    pub(super) fn cost_us(&self, rate: f64) -> f64 {
        let (below, above) = self.0.split_at(self.0.partition_point(|point| point.0 <= rate));
        match (below.last(), above.first()) {
            (Some(low), Some(high)) => {
                low.1 * (high.1 / low.1).powf((rate / low.0).log(high.0 / low.0))
            }
            (low, high) => low.or(high).expect("a curve has at least one point").1,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn costs_are_interpolated_between_the_measured_rates_but_not_beyond() {
        let rows = [(10_000, 10), (100, 1_000), (0, 5)];
        let rows = rows.map(|(rate, us)| json!({"acks_per_s": rate, "us": us}));
        let curve = Curve::from_rows(&rows, "us").unwrap();
        let costs = [1.0, 100.0, 1e3, 1e6].map(|rate| curve.cost_us(rate).round());
        assert_eq!(costs, [1_000.0, 1_000.0, 100.0, 10.0]);
    }
}
