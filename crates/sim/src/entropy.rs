//! The simulator's random numbers and wall clock, which a test can make repeatable.

use std::cell::RefCell;

use jiff::Timestamp;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

struct Seeded {
    rng: StdRng,
    epoch: Timestamp,
    started: Instant,
}

thread_local! {
    static SEEDED: RefCell<Option<Seeded>> = const { RefCell::new(None) };
}

/// Derives this thread's UIDs, pod names and boot IDs from `seed`, and starts its wall clock at `epoch`. Call
/// it inside a current-thread runtime, before the cluster is started.
pub fn seed_thread(seed: u64, epoch: Timestamp) {
    SEEDED.set(Some(Seeded { rng: StdRng::seed_from_u64(seed), epoch, started: Instant::now() }));
}

pub(crate) fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    SEEDED.with_borrow_mut(|seeded| seeded.as_mut().map_or_else(rand::random, |seeded| seeded.rng.random()))
}

pub(crate) fn now() -> Timestamp {
    SEEDED.with_borrow(|seeded| match seeded {
        Some(seeded) => seeded.epoch.checked_add(seeded.started.elapsed()).unwrap_or(Timestamp::MAX),
        None => Timestamp::now(),
    })
}
