//! The sources of nondeterminism that a simulation replaces: random numbers, the wall clock and blocking
//! threads.

use pitstop_domain::Stamp;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::cell::RefCell;
use tokio::task::JoinError;
use tokio::time::Instant;

struct Seeded {
    rng: StdRng,
    epoch: Stamp,
    started: Instant,
}

thread_local! {
    static SEEDED: RefCell<Option<Seeded>> = const { RefCell::new(None) };
}

/// Makes this thread repeatable: random numbers follow from `seed`, the wall clock starts at `epoch` and
/// follows tokio's clock, and blocking work runs inline. Call it inside a current-thread runtime.
pub fn seed_thread(seed: u64, epoch: Stamp) {
    SEEDED.set(Some(Seeded { rng: StdRng::seed_from_u64(seed), epoch, started: Instant::now() }));
}

/// Returns a random value. It must not be used as a secret.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    SEEDED.with_borrow_mut(|seeded| seeded.as_mut().map_or_else(rand::random, |seeded| seeded.rng.random()))
}

/// Returns the time on a seeded thread.
pub(crate) fn seeded_time() -> Option<Stamp> {
    SEEDED.with_borrow(|seeded| seeded.as_ref().map(|seeded| seeded.epoch.plus(seeded.started.elapsed())))
}

/// Runs `work` on a thread that may block, or inline on a seeded thread.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if SEEDED.with_borrow(Option::is_some) {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn seeded_thread_repeats_its_numbers_and_follows_virtual_time() {
        seed_thread(7, Stamp(1_000));
        let first: [u64; 2] = [random(), random()];
        seed_thread(7, Stamp(1_000));
        assert_eq!(first, [random::<u64>(), random()]);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(crate::clock::now(), Stamp(6_000));
        assert_eq!(blocking(|| std::thread::current().id()).await.unwrap(), std::thread::current().id());
    }
}
