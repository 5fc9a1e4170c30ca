//! The speed of simulated time.

use std::time::Duration;

/// The factor by which all delays in the simulated cluster are shortened.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pace {
    speed: f64,
}

impl Pace {
    /// Creates a pace of `speed` simulated seconds per real second. Falls back to 1 unless `speed` is finite
    /// and positive.
    pub fn new(speed: f64) -> Self {
        let is_valid = speed.is_finite() && speed > 0.0;
        Self { speed: if is_valid { speed } else { 1.0 } }
    }

    /// Converts a simulated `duration` to real time.
    #[must_use]
    pub fn scale(self, duration: Duration) -> Duration {
        Duration::try_from_secs_f64(duration.as_secs_f64() / self.speed).unwrap_or(Duration::MAX)
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::new(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divides_duration_by_speed() {
        assert_eq!(Pace::new(4.0).scale(Duration::from_secs(2)), Duration::from_millis(500));
        assert_eq!(Pace::new(0.0).scale(Duration::from_secs(2)), Duration::from_secs(2));
    }
}
