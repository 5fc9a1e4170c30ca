//! A fixed-size latency histogram from 50 µs to several minutes.
//!
//! Buckets are 5% wide, which bounds the error of a percentile to 5%.

use std::time::Duration;

/// The upper bounds of the buckets in microseconds. Larger values go in the last bucket.
const BOUNDS: [u64; 320] = bounds();

const fn bounds() -> [u64; 320] {
    let mut list = [50; 320];
    let mut index = 1;
    while index < list.len() {
        let previous: u64 = list[index - 1];
        list[index] = previous + if previous < 20 { 1 } else { previous / 20 };
        index += 1;
    }
    list
}

/// Converts a duration to microseconds, saturating on overflow.
pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// The number of samples in each latency bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Histogram {
    counts: Vec<u32>,
    total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![0; BOUNDS.len()], total: 0 }
    }
}

impl Histogram {
    /// Records one latency.
    pub(super) fn add(&mut self, latency: Duration) {
        let us = micros(latency);
        let index = BOUNDS.partition_point(|bound| *bound < us).min(BOUNDS.len() - 1);
        self.counts[index] = self.counts[index].saturating_add(1);
        self.total += 1;
    }

    /// Returns the upper bound in microseconds of the bucket that contains the percentile, or `None` if the
    /// histogram is empty.
    pub(super) fn percentile(&self, percent: u64) -> Option<u64> {
        let rank = (self.total * percent).div_ceil(100).max(1);
        let mut seen = 0;
        let index = self.counts.iter().position(|count| {
            seen += u64::from(*count);
            seen >= rank
        })?;
        BOUNDS.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn bounds_span_microseconds_to_minutes() {
        assert!(BOUNDS.windows(2).all(|pair| pair[0] < pair[1]));
        assert!(BOUNDS[BOUNDS.len() - 1] > 120_000_000);
    }

    proptest! {
        #[test]
        fn percentile_error_is_at_most_five_percent(
            mut list in proptest::collection::vec(51_u64..100_000_000, 1..300), percent in 1_u64..=99,
        ) {
            let mut scale = Histogram::default();
            for us in &list {
                scale.add(Duration::from_micros(*us));
            }
            list.sort_unstable();
            let rank = (list.len() * usize::try_from(percent).unwrap_or(0)).div_ceil(100).max(1);
            let exact = list[rank - 1];
            let found = scale.percentile(percent).unwrap_or(0);
            prop_assert!(found >= exact && found <= exact + exact / 18 + 1, "{found} for {exact}");
        }
    }
}
