//! Records what the plan has shown for the applications on a node. The drain does no more harm than that.

use crate::check::forecast::DrainForecast;
use crate::context::StepContext;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::last_pod::{Ruling, protected_app};
use pitstop_domain::forecast::surge::Surge;
use pitstop_domain::run::planned_harm::PlannedHarm;
use pitstop_domain::{Expectation, Failure, Forecast, NodeName, Replacement};
use std::collections::BTreeSet;

/// Saves the harm that `forecast` shows for `node`.
pub(crate) fn record_planned_harm(
    ctx: &StepContext,
    node: &NodeName,
    forecast: &DrainForecast,
) -> Result<(), Failure> {
    let mut planned = PlannedHarm { needs_node: forecast.needs_node(), ..PlannedHarm::default() };
    let mut others = BTreeSet::new();
    for pod in forecast.pods() {
        if let Some(last) = &pod.last_pod {
            planned.stranded.extend(last.ruling.strands().then(|| last.app.clone()));
            planned.requesting.extend(last.ruling.may_request_node().then(|| last.app.clone()));
        }

        let Some(row) = forecast.cluster.pods().rows().get(&pod.pod) else { continue };
        // Such a pod is left to its PDB, and its eviction is planned for whenever that allows it.
        if pod.last_pod.is_none() && has_only_this_node(pod) {
            planned.stranded.extend(
                protected_app(row).filter(|_| forecast.cluster.budgets_covering(row).next().is_some()),
            );
        }
        if pod.surge.as_ref().is_some_and(Surge::protects_pod) {
            planned.surged.extend(Application::from_pod(row));
        } else if let Some(app) = protected_app(row) {
            let is_outage_accepted = pod.ruling() == Some(Ruling::Stays) && pod.avoided_outage().is_none();
            let has_no_place =
                matches!(pod.replacement, Replacement::Nowhere { .. }) || has_only_this_node(pod);
            if pod.avoided_outage().is_some() || pod.replacement.moves() {
                others.insert(app);
            } else if is_outage_accepted || (has_no_place && (row.may_hold_data() || pod.last_pod.is_some()))
            {
                planned.pinned.insert(app);
            }
        }
    }
    // A replica that has a place needs it before the others take it, and a kept pod does not leave at all.
    planned.pinned.retain(|app| !others.contains(app));

    if ctx.checkpoint().forecast.planned_harm.get(node) == Some(&planned) {
        return Ok(());
    }
    ctx.save(|checkpoint| drop(checkpoint.forecast.planned_harm.insert(node.clone(), planned)))
}

/// Returns whether the pod is down until its node is back, however much capacity the others have.
fn has_only_this_node(pod: &Forecast) -> bool {
    match &pod.replacement {
        // A blocked pod has this replacement only if no other node can run it.
        Replacement::Nowhere { tied_to, .. } => tied_to.is_some() || pod.expectation != Expectation::Moves,
        Replacement::Returns { names_node, .. } => *names_node,
        _ => false,
    }
}
