//! Loads the details of a pod, for its page and its log.

use super::flash;
use super::msg::Effect;
use crate::dialogs::container_log::{LogUpdate, open_log, start_stream};
use crate::dialogs::{Dialog, pod_list, remedies};
use crate::input::keymap::{Code, Key};
use crate::model::{Inspected, Model};
use crate::pages;
use crate::pages::state::{Page, Subject};
use pitstop_domain::cluster::detail::PodDetail;
use pitstop_domain::{BudgetKey, Failure, Level, PodKey, PodPhase};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Refreshes the open pod list, or refetches the open pod if its details are stale.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    pod_list::refresh(model);
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else {
        return Vec::new();
    };
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == *pod);
    let is_due = cached.is_none_or(|cached| model.now.since(cached.at) >= REFRESH_INTERVAL);
    if is_due { vec![inspect(model, &pod.clone())] } else { Vec::new() }
}

/// Requests the pod's details. Any cached details stay visible until the response arrives.
pub(crate) fn inspect(model: &mut Model, pod: &PodKey) -> Effect {
    let current = model.now;
    match model.inspected.as_mut().filter(|cached| cached.pod == *pod) {
        Some(cached) => cached.at = current,
        None => model.inspected = Some(Inspected { pod: pod.clone(), at: current, found: None }),
    }
    Effect::Inspect(pod.clone())
}

/// Stores a pod's details and starts the log stream if the viewer was waiting for them.
pub(super) fn handle_details(
    model: &mut Model,
    pod: &PodKey,
    result: Result<PodDetail, Failure>,
) -> Vec<Effect> {
    let Some(cached) = model.inspected.as_mut().filter(|cached| cached.pod == *pod) else {
        return Vec::new();
    };
    cached.found = Some(result.clone());

    let Some(Dialog::ContainerLog(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    if viewer.pod != *pod || viewer.container.is_some() {
        return Vec::new();
    }

    match result {
        Ok(detail) => {
            viewer.container = Some(detail.main);
            start_stream(model)
        }
        Err(failure) => {
            model.tail.restart();
            model.tail.apply(LogUpdate::End(Some(failure)));
            Vec::new()
        }
    }
}

/// Opens the details page of `pod`.
pub(crate) fn open_page(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    let effect = inspect(model, &pod);
    pages::open(model, Subject::Pod(pod));
    vec![effect]
}

/// Opens the log of a pod that explains a blocker. If it has never run, opens its description and Events
/// instead.
pub(crate) fn open_cause(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    let row = model.known.cluster.pods().rows().get(&pod);
    let has_run =
        row.is_some_and(|row| row.deleting.is_none() && (row.restarts > 0 || row.phase == PodPhase::Running));
    if has_run { open_log(model, pod) } else { open_page(model, pod) }
}

pub(crate) fn open_remedies(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    let row = model.known.cluster.pods().rows().get(pod);
    let budget: Option<BudgetKey> =
        row.and_then(|row| model.known.cluster.budgets_covering(row).next()).map(|budget| budget.key.clone());
    if let Some(budget) = budget {
        return remedies::open(model, budget);
    }
    flash(model, Level::Info, format!("no PDB selects {pod}"));
    Vec::new()
}

/// Handles `l` and `B` on a pod's details page. Returns `None` for any other key or page.
pub(crate) fn handle_page_key(model: &mut Model, key: Key) -> Option<Vec<Effect>> {
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else { return None };
    let pod = pod.clone();
    match key.code {
        Code::Char('l') if !key.ctrl => Some(open_log(model, pod)),
        Code::Char('B') => Some(open_remedies(model, &pod)),
        _ => None,
    }
}
