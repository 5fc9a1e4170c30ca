//! Indexes that match selectors with labeled objects, without trying each pair.
//!
//! Both narrow a search down. The caller still tests each candidate.

use super::Selector;
use crate::base::labels::Labels;
use foldhash::HashMap;
use std::hash::BuildHasher;

/// A key and its value.
type Label<'a> = (&'a str, &'a str);

fn hash(namespace: Option<&str>, label: Option<Label<'_>>) -> u64 {
    foldhash::fast::FixedState::default().hash_one((namespace, label))
}

/// Returns the lists of labels such that whatever `selector` matches has a label of each list.
fn anchors(selector: &Selector) -> impl Iterator<Item = Vec<Label<'_>>> {
    let listed = selector.expressions.iter().filter_map(|requirement| requirement.alternatives());
    selector.labels.iter().map(|label| vec![label]).chain(listed)
}

/// Finds the items whose selectors may match an object.
#[derive(Debug, Clone)]
pub(crate) struct SelectorIndex<T>(HashMap<u64, Vec<T>>);

impl<T> Default for SelectorIndex<T> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<T: Clone + Ord> SelectorIndex<T> {
    /// Adds an item that applies to `namespace`, or else to all.
    pub(crate) fn insert(&mut self, namespace: Option<&str>, selector: &Selector, item: &T) {
        let size = |label: &Label<'_>| self.0.get(&hash(namespace, Some(*label))).map_or(0, Vec::len);
        // Many selectors can share a label, such as that of their team.
        let rarest = anchors(selector).min_by_key(|labels| labels.iter().map(size).sum::<usize>());
        let labels = rarest.map_or(vec![None], |labels| labels.into_iter().map(Some).collect());
        for label in labels {
            self.0.entry(hash(namespace, label)).or_default().push(item.clone());
        }
    }

    pub(crate) fn remove(&mut self, namespace: Option<&str>, selector: &Selector, item: &T) {
        for label in anchors(selector).flatten().map(Some).chain([None]) {
            let key = hash(namespace, label);
            let Some(items) = self.0.get_mut(&key) else { continue };
            items.retain(|other| other != item);
            if items.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    /// Returns the candidates for an object, in order.
    pub(crate) fn candidates(&self, namespace: &str, labels: &Labels) -> Vec<&T> {
        let mut found = Vec::new();
        if self.0.is_empty() {
            return found;
        }
        for label in labels.iter().map(Some).chain([None]) {
            for scope in [Some(namespace), None] {
                found.extend(self.0.get(&hash(scope, label)).into_iter().flatten());
            }
        }
        found.sort();
        found.dedup();
        found
    }
}

/// Finds the numbered objects that a selector may match.
#[derive(Debug, Default)]
pub(crate) struct LabelIndex(HashMap<u64, Vec<usize>>);

impl LabelIndex {
    pub(crate) fn insert(&mut self, labels: &Labels, item: usize) {
        for label in labels.iter().map(Some).chain([None]) {
            self.0.entry(hash(None, label)).or_default().push(item);
        }
    }

    /// Returns the candidates for `selector`, in order.
    pub(crate) fn candidates(&self, selector: &Selector) -> Vec<usize> {
        let items = |label: Option<Label<'_>>| self.0.get(&hash(None, label)).map_or(&[][..], Vec::as_slice);
        let size = |labels: &Vec<Label<'_>>| labels.iter().map(|it| items(Some(*it)).len()).sum::<usize>();
        let Some(rarest) = anchors(selector).min_by_key(size) else { return items(None).to_vec() };

        let mut found: Vec<usize> = rarest.into_iter().flat_map(|it| items(Some(it))).copied().collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::selector::parse;

    #[test]
    fn candidates_include_every_match() {
        let texts = ["team=a,app=web", "team=a,app=db", "app in (web,web,api)", "app notin (db)", "app"];
        let selectors = texts.map(|text| parse(text).unwrap());
        let objects = ["web", "db", "api"].map(|app| Labels::from([("app", app), ("team", "a")]));

        let mut by_selector = SelectorIndex::default();
        let mut by_label = LabelIndex::default();
        selectors.iter().zip(0..).for_each(|(it, index)| by_selector.insert(Some("shop"), it, &index));
        objects.iter().zip(0..).for_each(|(it, index)| by_label.insert(it, index));

        assert_eq!(by_selector.candidates("shop", &objects[0]), [&0, &2, &3, &4]);
        assert!(by_selector.candidates("other", &objects[0]).is_empty());
        let found = selectors.each_ref().map(|it| by_label.candidates(it));
        assert_eq!(found, [vec![0], vec![1], vec![0, 2], vec![0, 1, 2], vec![0, 1, 2]]);

        by_selector.remove(Some("shop"), &selectors[2], &2);
        by_selector.insert(None, &selectors[2], &9);
        // The first selector was filed under its team's label, while no other had that.
        assert_eq!(by_selector.candidates("shop", &objects[2]), [&0, &3, &4, &9]);
        assert_eq!(by_selector.candidates("other", &objects[2]), [&9]);
    }
}
