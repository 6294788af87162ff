use std::sync::atomic::{AtomicU64, Ordering};

use metrics::Gauge;

/// One owner's contribution to a gauge, which is withdrawn on drop. The value of a shard therefore
/// disappears from a node together with the shard, even if its next owner is in the same process.
pub struct GaugeShare {
    gauge: Gauge,
    value: AtomicU64,
}

impl GaugeShare {
    /// Replaces the contribution.
    pub fn set(&self, value: u64) {
        let previous = self.value.swap(value, Ordering::Relaxed);
        if value != previous {
            self.gauge.increment(value as f64 - previous as f64);
        }
    }
}

impl From<Gauge> for GaugeShare {
    fn from(gauge: Gauge) -> Self {
        Self { gauge, value: AtomicU64::new(0) }
    }
}

impl Drop for GaugeShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_dropped_share_withdraws_only_its_own_value() {
        let bits = Arc::new(AtomicU64::new(0));
        let [old, new] = [(); 2].map(|()| GaugeShare::from(Gauge::from_arc(bits.clone())));
        old.set(7);
        new.set(5);
        new.set(2);
        drop(old);
        assert_eq!(f64::from_bits(bits.load(Ordering::Relaxed)), 2.0);
    }
}
