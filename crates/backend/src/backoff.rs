//! Exponential backoff with jitter, which keeps many watches from reconnecting at the same time.

use std::time::Duration;

/// An exponential backoff policy. The caller counts the failures.
#[derive(Debug)]
pub struct Backoff {
    /// The nominal delay after the first failure.
    pub initial: Duration,
    /// The longest nominal delay.
    pub max: Duration,
    /// The shortest actual delay, as a fraction of the nominal one. The longest is 1.25 times the nominal
    /// one.
    pub min_factor: f64,
}

impl Backoff {
    /// Returns a random delay for a failure that follows `retries` earlier ones.
    pub fn delay(&self, retries: u32) -> Duration {
        let nominal = self.initial.saturating_mul(2_u32.saturating_pow(retries)).min(self.max);
        nominal.mul_f64(self.min_factor + crate::entropy::random::<f64>() * (1.25 - self.min_factor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_its_limit_with_jitter() {
        let backoff =
            Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15), min_factor: 0.75 };
        for (retries, nominal) in [(0, 0.5), (1, 1.0), (4, 8.0), (7, 15.0), (u32::MAX, 15.0)] {
            let factor = backoff.delay(retries).as_secs_f64() / nominal;
            assert!((0.75..=1.25).contains(&factor), "{retries}: {factor}");
        }
    }
}
