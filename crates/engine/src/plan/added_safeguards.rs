//! Finds the safeguards that were configured after a run had started, and that its resume cannot apply.

use crate::setup::settings::Backends;
use crate::store::journal::{self, Record};
use crate::store::spec::{RunSpec, SpecSlot};
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{Kind, NodeName, RollAction, RunState, StepKind};

/// A safeguard that a resumed run goes without.
pub(crate) struct Unapplied {
    pub text: String,
    /// Whether a disruption that it should guard is still ahead. Otherwise, stopping would only keep a node out
    /// of service.
    pub is_ahead: bool,
}

pub(crate) fn find_unapplied(backends: &Backends, record: &Record) -> Vec<Unapplied> {
    let Some(plan) = record.plan().filter(|plan| plan.kind.rules().respects_windows) else {
        return Vec::new();
    };
    let settings = &backends.settings;
    let is_ahead = has_disruption_ahead(record);
    let defects = settings.service.defects.iter();
    let mut found: Vec<Unapplied> =
        defects.map(|defect| Unapplied { text: defect.message.clone(), is_ahead }).collect();
    // The roll that follows a query is planned from the restored settings.
    if !plan.kind.rules().reboots || plan.is_query() {
        return found;
    }

    let spec = RunSpec::of(record, plan, backends);
    let is_added = |slot: &SpecSlot| !spec.values.contains_key(slot) && slot.get(settings, plan).is_some();
    for slot in [SpecSlot::HookBefore, SpecSlot::HookAfter].into_iter().filter(is_added) {
        let text =
            format!("the hook {} does not run, because the run was planned without it", slot.labels().1);
        found.push(Unapplied { text, is_ahead });
    }
    if plan.roll_action() == Some(&RollAction::DrainOnly) {
        return found;
    }

    let mut begun =
        if plan.kind == Kind::Roll { journal::read_node_runs(record) } else { vec![record.clone()] };
    begun.retain(|run| !matches!(run.state(), RunState::Done | RunState::Aborted));
    for run in &begun {
        let mut add = |what: String| {
            let node = NodeName::list(&run.header.nodes);
            let text = format!("{what} does not apply to {node}, whose run has started without it");
            found.push(Unapplied { text, is_ahead: has_disruption_ahead(run) });
        };

        for slot in [SpecSlot::HookBeforeNode, SpecSlot::HookAfterNode].into_iter().filter(is_added) {
            if run.plan().is_some_and(|plan| plan.steps.iter().all(|step| step.kind != slot.step())) {
                add(format!("the hook {}", slot.labels().1));
            }
        }
        // A component is compared with its count from before the drain.
        for component in settings.components.iter().filter(|_| run.checkpoint.components.is_some()) {
            if !spec.components.contains(component) {
                add(format!("the component {}", component.name));
            }
        }
    }
    found
}

fn has_disruption_ahead(record: &Record) -> bool {
    use StepKind as S;

    let steps = record.view.iter().flat_map(|view| &view.steps);
    steps.zip(record.course()).any(|(view, action)| {
        let is_due = action == OnResume::Run && view.step.not_applicable.is_none() && !view.request_sent;
        is_due
            && matches!(
                view.step.kind,
                S::Drain
                    | S::Reboot
                    | S::Command
                    | S::Kubeadm
                    | S::NodeRun
                    | S::Select
                    | S::Power
                    | S::Remedy
                    | S::DeleteNode
                    | S::Defragment
            )
    })
}
