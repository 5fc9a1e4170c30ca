//! Reports the progress of work that takes seconds on a large cluster.

use std::sync::OnceLock;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// This many pods have been listed so far.
    Pods(usize),
    /// The drains of this many nodes have been forecast.
    Forecasts { done: usize, total: usize },
}

static OBSERVER: OnceLock<fn(Option<Progress>)> = OnceLock::new();

/// Sets the function that shows progress. It gets `None` when the work ends.
pub fn observe(observer: fn(Option<Progress>)) {
    OBSERVER.get_or_init(|| observer);
}

/// Stands for one piece of work, which ends when this is dropped.
#[derive(Default)]
pub struct Meter(());

impl Meter {
    pub fn report(&self, progress: Progress) {
        notify(Some(progress));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        notify(None);
    }
}

fn notify(progress: Option<Progress>) {
    if let Some(observer) = OBSERVER.get() {
        observer(progress);
    }
}
