//! Counts the nights on which scheduled Jobs have postponed a node, from the runs that the cluster still
//! stores.

use crate::store::journal::Record;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::{NodeName, NodeRunView, RunView, Stamp};
use std::time::Duration;

/// Jobs that begin within this time of a night's first Job belong to that night.
const NIGHT: Duration = Duration::from_hours(16);

/// Returns a line for each node that `view` leaves postponed. Old copies expire, so each count is a lower
/// bound.
pub(super) fn describe_postponed(view: &RunView, records: &[Record]) -> Vec<String> {
    let node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    let postponed = node_runs.filter(|node_run| node_run.postponed > 0 && !is_done(view, node_run));
    let describe = |node_run: &NodeRunView| {
        let nights = count_nights(postponements(&node_run.node, records)).max(1);
        format!("{} has been postponed on at least {}", node_run.node, pluralize(nights, "night"))
    };
    postponed.map(describe).collect()
}

fn is_done(view: &RunView, node_run: &NodeRunView) -> bool {
    view.steps.get(node_run.step).is_some_and(|step| step.state.is_done())
}

/// Returns when Jobs have taken up a roll that postponed `node`, since the last roll that serviced it.
fn postponements(node: &NodeName, records: &[Record]) -> Vec<Stamp> {
    let mut times = Vec::new();
    let mut serviced = None;
    for record in records {
        let Some(view) = &record.view else { continue };
        let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
        let Some(node_run) = node_runs.find(|node_run| node_run.node == *node) else { continue };
        if is_done(view, node_run) {
            serviced = serviced.max(Some(record.last_activity()));
        } else if node_run.postponed > 0 {
            // Of a roll that several Jobs have continued, only the last is known to have postponed the node.
            times.extend(Some(record.last_driver()).filter(|it| it.job.is_some()).map(|header| header.at));
        }
    }

    times.retain(|at| Some(*at) > serviced);
    times
}

fn count_nights(mut times: Vec<Stamp>) -> usize {
    times.sort();
    times.dedup_by(|later, first| later.since(*first) < NIGHT);
    times.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hourly_jobs_of_one_night_count_once() {
        let at_hours =
            |hours: &[i64]| count_nights(hours.iter().map(|hour| Stamp(hour * 3_600_000)).collect());
        assert_eq!(at_hours(&[22, 23, 24, 28]), 1);
        assert_eq!(at_hours(&[70, 22, 28, 46, 52]), 3);
    }
}
