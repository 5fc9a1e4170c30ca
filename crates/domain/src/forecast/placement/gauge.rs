//! One number for each node, such as its free CPU, with searches that skip a word of nodes at a time.

use super::{NodeSet, WORD};

#[derive(Debug)]
pub(super) struct Gauge {
    values: Vec<u64>,
    /// The lowest and the highest value of each word of nodes, or `None` after a change.
    bounds: Vec<Option<(u64, u64)>>,
}

impl Gauge {
    pub(super) fn new(values: Vec<u64>) -> Self {
        Self { bounds: vec![None; values.len().div_ceil(WORD)], values }
    }

    pub(super) fn set(&mut self, node: usize, value: u64) {
        if std::mem::replace(&mut self.values[node], value) != value {
            self.bounds[node / WORD] = None;
        }
    }

    fn bounds(&mut self, word: usize) -> (u64, u64) {
        *self.bounds[word].get_or_insert_with(|| {
            let values = self.values[word * WORD..].iter().take(WORD);
            values.fold((u64::MAX, 0), |(low, high), value| (low.min(*value), high.max(*value)))
        })
    }

    /// Returns those of `nodes` that have less than `amount`.
    pub(super) fn below(&mut self, amount: u64, nodes: &NodeSet) -> NodeSet {
        let mut short = nodes.clone();
        for (word, bits) in short.as_mut_slice().iter_mut().enumerate() {
            if *bits == 0 {
                continue;
            }
            let (low, high) = self.bounds(word);
            if low >= amount {
                *bits = 0;
            } else if high >= amount {
                for node in nodes_of(word, *bits) {
                    *bits ^= usize::from(self.values[node] >= amount) << (node % WORD);
                }
            }
        }
        short
    }

    /// Returns the first of `nodes` with the lowest value. None has less than `floor`.
    pub(super) fn lowest(&mut self, nodes: &NodeSet, floor: u64) -> Option<usize> {
        let mut best: Option<(u64, usize)> = None;
        for (word, bits) in nodes.as_slice().iter().enumerate() {
            if *bits == 0 || best.is_some_and(|(value, _)| value <= self.bounds(word).0.max(floor)) {
                continue;
            }
            best = nodes_of(word, *bits).map(|node| (self.values[node], node)).chain(best).min();
        }
        best.map(|(_, node)| node)
    }

    /// Returns the last of `nodes` with the highest value.
    pub(super) fn highest(&mut self, nodes: &NodeSet) -> Option<usize> {
        let mut best: Option<(u64, usize)> = None;
        for (word, bits) in nodes.as_slice().iter().enumerate().rev() {
            if *bits == 0 || best.is_some_and(|(value, _)| value >= self.bounds(word).1) {
                continue;
            }
            best = nodes_of(word, *bits).map(|node| (self.values[node], node)).chain(best).max();
        }
        best.map(|(_, node)| node)
    }
}

fn nodes_of(word: usize, mut bits: usize) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let position = (bits != 0).then(|| bits.trailing_zeros() as usize)?;
        bits &= bits - 1;
        Some(word * WORD + position)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn agrees_with_a_scan(
            nodes in prop::collection::vec((0..6u64, 0..6u64, any::<bool>()), 1..200),
            amount in 0..7u64,
        ) {
            let mut gauge = Gauge::new(nodes.iter().map(|node| node.0).collect());
            let mut set = NodeSet::with_capacity(nodes.len());
            set.extend((0..nodes.len()).filter(|index| nodes[*index].2));
            gauge.below(amount, &set);
            nodes.iter().enumerate().for_each(|(index, node)| gauge.set(index, node.1));

            let value = |index: &usize| nodes[*index].1;
            let short: Vec<usize> = set.ones().filter(|index| value(index) < amount).collect();
            prop_assert_eq!(gauge.below(amount, &set).ones().collect::<Vec<_>>(), short);
            prop_assert_eq!(gauge.lowest(&set, 0), set.ones().min_by_key(value));
            prop_assert_eq!(gauge.highest(&set), set.ones().max_by_key(value));
        }
    }
}
