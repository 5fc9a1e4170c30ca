//! The list under `!`: the problems of the cluster, of a watched update and of the runs.

use super::ranking::{self, Rank, Ranked};
use super::targets::Targets;
use super::{run_problems, update_problems};
use crate::model::Model;
use crate::pages::state::Subject;
use pitstop_domain::health::assessment::{Problem, ProblemKind};
use pitstop_domain::{CommandTarget, OffenderKind};
use std::collections::BTreeMap;

#[derive(Debug, Clone)]
pub struct ListedProblem {
    /// Stays the same while the problem's text and its place in the list change.
    pub id: String,
    pub rank: Rank,
    pub problem: Problem,
    pub targets: Targets,
    /// The page that has its evidence, if that is not read from the targets.
    pub page: Option<Subject>,
}

impl ListedProblem {
    /// Returns whether the check's own advice is to read what the console has keys for.
    pub fn is_advice_replaced(&self) -> bool {
        let Some(offender) =
            self.problem.offender.as_ref().filter(|_| self.problem.kind == ProblemKind::Other)
        else {
            return false;
        };
        let is_of_pod =
            offender.pod.is_some() || matches!(offender.kind, OffenderKind::Pod | OffenderKind::Lease);
        is_of_pod && self.targets.pod.is_some() && self.targets.host_log.is_none()
    }

    /// Returns the next steps, with the console's keys.
    pub fn advice(&self, model: &Model) -> Vec<String> {
        if self.is_advice_replaced() {
            return vec!["press v for the pod's log, or d for its Events".to_owned()];
        }
        let log = self.targets.host_log.as_ref().filter(|_| self.problem.is_alarm());
        let shell = if model.setup.demo.is_none() { ", or x for a shell" } else { "" };
        let key = log.map(|log| format!("press v for the log of {}{shell}", log.name()));
        self.problem.next_steps.iter().cloned().chain(key).collect()
    }
}

pub fn all(model: &Model) -> Vec<ListedProblem> {
    let _target = CommandTarget::current().for_console().enter();
    let mut problems = ranking::problems(model);
    problems
        .extend(update_problems::problems(model).into_iter().map(|problem| Ranked::new(Rank::Work, problem)));

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut list = Vec::new();
    for Ranked { rank, problem } in problems {
        // The kind of a node's problem changes once its host has been read.
        let subject = if problem.is_of_nodes() { None } else { Some((problem.kind, object(&problem))) };
        let name = format!(
            "{subject:?} {:?}",
            problem.nodes.first().filter(|_| problem.kind != ProblemKind::QuorumLost)
        );
        let count = counts.entry(name.clone()).or_default();
        *count += 1;
        list.push(ListedProblem {
            id: format!("{name} {count}"),
            rank,
            targets: Targets::of(model, &problem),
            problem,
            page: None,
        });
    }

    list.extend(run_problems::list(model));
    list.sort_by_key(|entry| entry.rank);
    list
}

/// Returns the index of the selected problem. If that is gone, the first one is selected.
pub fn selected_index(model: &Model, list: &[ListedProblem]) -> usize {
    list.iter().position(|entry| model.page.problem.as_ref() == Some(&entry.id)).unwrap_or(0)
}

pub fn selected(model: &Model) -> Option<ListedProblem> {
    let list = all(model);
    let index = selected_index(model, &list);
    list.into_iter().nth(index)
}

pub fn find(model: &Model, id: &str) -> Option<ListedProblem> {
    all(model).into_iter().find(|entry| entry.id == id)
}

fn object(problem: &Problem) -> Option<String> {
    problem.offender.as_ref().map(|offender| format!("{} {}", offender.kind, offender.title()))
}
