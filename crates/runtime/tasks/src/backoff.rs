//! Exponential backoff with jitter. The delay doubles after each attempt, up to a maximum. The
//! actual pause is chosen at random from the upper half of the delay, so that clients that failed
//! together do not retry together.

use std::time::Duration;

use rand::Rng;

/// The backoff state of one series of attempts.
#[derive(Clone, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff that starts at `min` and never exceeds `max`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, next: min }
    }

    /// Resets the delay to the minimum. Call this after a successful attempt.
    pub fn reset(&mut self) {
        self.next = self.min;
    }

    /// Returns the next pause, with jitter from the thread-local generator.
    pub fn next_pause(&mut self) -> Duration {
        self.next_pause_with(&mut rand::rng())
    }

    /// Returns the next pause, with jitter from `rng`.
    pub fn next_pause_with(&mut self, rng: &mut impl Rng) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause.mul_f64(rng.random_range(0.5..1.0))
    }

    /// Sleeps for the next pause. Cancel safe, but a cancelled pause still advances the backoff.
    pub async fn pause(&mut self) {
        tokio::time::sleep(self.next_pause()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_the_maximum_and_can_be_reset() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(10), ms(30));
        for upper in [10, 20, 30, 30] {
            let pause = backoff.next_pause();
            assert!(pause >= ms(upper) / 2 && pause < ms(upper), "{pause:?} of {upper}");
        }
        backoff.reset();
        assert!(backoff.next_pause() < ms(10));
    }
}
