//! Orders the evictions if capacity is short, and ends the wait for a node that is not coming.

use super::Facts;
use super::hold::{PodHold, Reading, Rule};
use super::view::{DrainView, Target};
use crate::base::text::prefixed;
use crate::cluster::autoscaler::{Denial, NodeWaitState, is_autoscaler};
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::forecast::wave::Wave;
use crate::health::gate::GateId;

pub(super) fn await_forecast(view: &DrainView<'_>) -> PodHold {
    let reason = format!("checking where the last pods can go{}", prefixed(": ", view.forecast_error));
    Rule::Capacity.wait(reason).until(Reading::Forecast)
}

/// Keeps a pod from taking the capacity of an application that has no other pod to serve it.
pub(super) fn keep_order(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let Facts { view, memory, last_pods, .. } = facts;
    if view.is_downtime_confirmed {
        return None;
    }
    if last_pods.first_in_line.contains_key(&target.row.key) {
        return view.forecast.is_none().then(|| await_forecast(view));
    }
    // Such a pod has no replacement.
    if !target.row.is_active() || target.row.owner.is_none() {
        return None;
    }

    let unsent =
        last_pods.first_in_line.values().filter(|(wave, _)| *wave <= target.wave).map(|(_, app)| app);
    let queued = memory.replacements().filter(|(_, it)| it.is_queued_before(target.wave)).map(|(app, _)| app);
    let first = unsent.chain(queued).next()?;
    let Some(forecast) = &view.forecast else { return Some(await_forecast(view)) };
    forecast.is_tight.then(|| Rule::Capacity.wait(format!("letting {first} be scheduled first")))
}

/// Keeps the autoscaler for as long as the drain may need it.
pub(super) fn keep_autoscaler(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let view = facts.view;
    if target.wave != Wave::Autoscaler || view.is_downtime_confirmed {
        return None;
    }

    // The pinned pods stay for as long as any other does, so they do not count.
    let can_others_leave = view
        .targets
        .iter()
        .any(|other| !is_autoscaler(other.row) && !other.has_obstacle && !facts.pinned.keeps(view, other));
    let is_needed = view.has_open_node_wait() || facts.memory.awaits_place() || can_others_leave;
    is_needed.then(|| Rule::Autoscaler.wait("the autoscaler leaves last, because the drain needs a new node"))
}

/// Stops at a Ready pod whose PDB waits only for pods whose node has not come.
pub(super) fn report_pdb_without_node(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let view = facts.view;
    view.first_denial()?;
    // Whoever has accepted a block is going to resolve it while the drain waits.
    if !target.row.has_ready_condition
        || view.options.disable_eviction
        || (view.is_accepted)(&GateId::DrainBlocked)
    {
        return None;
    }

    let mut pods = view.pods_in(&target.row.key.namespace)?;
    pods.retain(|pod| !view.evicted.contains(&pod.key));
    view.cluster.budgets_covering(target.row).find_map(|budget| {
        let Denial { reason, advice, command } =
            find_missing_node(budget, &pods, |app| view.node_waits.get(app).copied())?;
        let reason = format!("PDB {} lacks a pod, and no node is coming ({reason})", budget.key);
        Some(Rule::Pdb.block(reason, None, format!("{advice} ({command}), then retry")))
    })
}

/// Returns why no node has come, if `budget` waits for nothing else.
fn find_missing_node<'a>(
    budget: &BudgetRow,
    pods: &[&PodRow],
    node_wait: impl Fn(&Application) -> Option<&'a NodeWaitState>,
) -> Option<&'a Denial> {
    let mut ready = 0;
    let mut cause = None;
    for pod in pods.iter().filter(|pod| budget.covers(pod) && pod.is_active()) {
        if pod.has_ready_condition {
            ready += 1;
            continue;
        }
        match node_wait(&Application::from_pod(pod)?) {
            Some(NodeWaitState::InVain(denial)) if pod.unschedulable_reason().is_some() => {
                cause = Some(denial);
            }
            _ => return None,
        }
    }

    // The PDB's own count can lag behind a pod that has just become Ready.
    if ready <= budget.desired { cause } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Stamp;
    use crate::cluster::budget::{self, Amount, BudgetConstraint};
    use crate::cluster::pod::sample_of;

    #[test]
    fn pdb_ends_the_drain_only_if_it_waits_for_nothing_but_a_missing_node() {
        let web = |name: &str| sample_of("shop", "web", name);
        let starting = || PodRow { has_ready_condition: false, ..web("c") };
        let homeless = PodRow {
            node: None,
            has_ready_condition: false,
            waiting: Some("Unschedulable".into()),
            ..web("b")
        };
        let budget = budget::sample(BudgetConstraint::MinAvailable(Amount::Pods(1)), 1, 1, 2);
        let in_vain = || NodeWaitState::in_vain(String::new());

        let cases = [
            (in_vain(), None, true),
            (in_vain(), Some(PodRow { deleting: Some(Stamp(0)), ..web("c") }), true),
            (in_vain(), Some(sample_of("shop", "other", "c")), true),
            (in_vain(), Some(web("c")), false),
            (in_vain(), Some(starting()), false),
            (NodeWaitState::Waiting(String::new()), None, false),
            (NodeWaitState::Unaided(None), None, false),
        ];
        let serving = web("a");
        for (index, (state, third, is_held)) in cases.into_iter().enumerate() {
            let pods: Vec<&PodRow> = [&serving, &homeless].into_iter().chain(&third).collect();
            assert_eq!(find_missing_node(&budget, &pods, |_| Some(&state)).is_some(), is_held, "{index}");
        }
    }
}
