//! Latency samples in an HDR histogram with three significant digits, and statistics for comparing
//! rounds.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Extent of the percentile curve, in tenths of a nine. 40 corresponds to p99.99.
const CURVE_POINTS: u8 = 40;

#[derive(Clone)]
pub(crate) struct Samples(Histogram<u64>);

impl Default for Samples {
    fn default() -> Self {
        Self(Histogram::new(3).expect("three significant digits is a valid precision"))
    }
}

impl Samples {
    pub(crate) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.record(micros).expect("the histogram resizes automatically");
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("the histogram resizes automatically");
    }

    pub(crate) fn len(&self) -> u64 {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the latency at `quantile` in milliseconds, or `None` if there are no samples.
    pub(super) fn quantile(&self, quantile: f64) -> Option<f64> {
        (!self.is_empty()).then(|| self.0.value_at_quantile(quantile) as f64 / 1e3)
    }

    pub(crate) fn p50(&self) -> Option<f64> {
        self.quantile(0.5)
    }

    pub(crate) fn p99(&self) -> Option<f64> {
        self.quantile(0.99)
    }

    pub(crate) fn mean(&self) -> Option<f64> {
        (!self.is_empty()).then(|| self.0.mean() / 1e3)
    }

    /// Returns the percentile curve as (nines, milliseconds) points, up to the highest percentile
    /// that the sample count supports.
    pub(super) fn curve(&self) -> Vec<(f64, f64)> {
        let nines = (0..=CURVE_POINTS).map(|tenths| f64::from(tenths) / 10.0);
        let supported = nines.take_while(|nines| 10_f64.powf(*nines) <= self.len() as f64);
        supported
            .filter_map(|nines| Some((nines, self.quantile(1.0 - 10_f64.powf(-nines))?)))
            .collect()
    }
}

pub(super) fn ratio(figure: Option<f64>, control: Option<f64>) -> Option<f64> {
    Some(figure? / control.filter(|control| *control > 0.0)?)
}

pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

/// Returns the range of the values divided by their median, or `None` for fewer than two values.
pub(super) fn spread(values: &[f64]) -> Option<f64> {
    let low = values.iter().copied().reduce(f64::min).filter(|_| values.len() > 1)?;
    let high = values.iter().copied().reduce(f64::max)?;
    ratio(Some(high - low), median(values.iter().copied()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_curve_is_limited_by_the_sample_count() {
        let mut samples = Samples::default();
        assert_eq!((samples.p50(), samples.curve()), (None, Vec::new()));
        (1..=100).for_each(|micros| samples.record(Duration::from_micros(10 * micros)));
        assert_eq!(samples.p50(), Some(0.5));
        assert_eq!(samples.curve().last(), Some(&(2.0, 0.99)));
    }

    #[test]
    fn spread_is_the_range_divided_by_the_median() {
        assert_eq!(spread(&[9.0, 10.0, 14.0]), Some(0.5));
        assert_eq!((spread(&[1.0]), spread(&[0.0, 0.0])), (None, None));
    }
}
