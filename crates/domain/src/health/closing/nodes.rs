//! Compares what the Ready nodes report, such as DiskPressure, with what they reported before an update.

use super::fault::{Fault, Link};
use crate::base::ids::NodeName;
use crate::cluster::node::NodeRow;
use crate::cluster::node::problem::ProblemFinder;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What an update has done with a node.
#[derive(Debug, Clone, Copy)]
pub enum NodeStanding<'a> {
    /// Holds the name that it had before, or `None` if it is not known yet which node it replaces.
    Updated(Option<&'a NodeName>),
    /// It may have been updated before the watch began.
    Unobserved,
    Untouched,
}

/// The nodes that reported each problem, by the name of the problem.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProblemsBefore(BTreeMap<String, BTreeSet<NodeName>>);

impl ProblemsBefore {
    pub fn record<'a>(nodes: impl Iterator<Item = &'a NodeRow>) -> Self {
        let mut finder = ProblemFinder::default();
        let mut before = Self::default();
        for row in nodes {
            for problem in finder.problems(row) {
                before.0.entry(problem.name().to_owned()).or_default().insert(row.name.clone());
            }
        }
        before
    }

    /// Returns a fault for each problem that one of `nodes` reports now.
    pub fn compare<'a>(&self, nodes: impl Iterator<Item = (&'a NodeRow, NodeStanding<'a>)>) -> Vec<Fault> {
        let mut finder = ProblemFinder::default();
        let mut faults = Vec::new();
        for (row, standing) in nodes {
            for problem in finder.problems(row) {
                let earlier = self.0.get(problem.name());
                let had_it = |node: &NodeName| earlier.is_some_and(|nodes| nodes.contains(node));
                let link = match standing {
                    NodeStanding::Updated(Some(old)) if had_it(old) => Link::Earlier,
                    NodeStanding::Updated(None) if earlier.is_some() => Link::Earlier,
                    NodeStanding::Updated(_) => Link::Update,
                    NodeStanding::Unobserved => Link::Suspected,
                    NodeStanding::Untouched if had_it(&row.name) => Link::Earlier,
                    NodeStanding::Untouched => Link::Unrelated,
                };
                faults.push(Fault::of_node(&row.name, link, format!("{} {problem}", row.name)));
            }
        }
        faults
    }
}
