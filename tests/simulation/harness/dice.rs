//! A seeded source of choices.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

pub struct Dice(StdRng);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    /// Returns one of `options`. An option that is listed twice is twice as likely.
    pub fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options.choose(&mut self.0).expect("an option").clone()
    }

    pub fn pick_weighted<T: Clone>(&mut self, options: &[T], weight: impl Fn(&T) -> u64) -> T {
        options.choose_weighted(&mut self.0, weight).expect("an option").clone()
    }

    pub fn up_to(&mut self, limit: u64) -> u64 {
        self.0.random_range(0..=limit)
    }

    /// Returns `count` of `nodes` as arguments.
    pub fn some(&mut self, nodes: &[String], count: usize) -> String {
        let mut nodes = nodes.to_vec();
        nodes.shuffle(&mut self.0);
        nodes.truncate(count);
        nodes.join(" ")
    }
}
