//! Infers a specification for journals written before specifications were stored.
//!
//! Their plans show commands only as display text. The formats parsed here are those of the released versions
//! and do not change.

use super::RunSpec;
use super::slot::{SpecArgs, SpecSlot, SpecValue};
use crate::setup::settings::Backends;
use crate::store::journal::{self, Record};
use pitstop_domain::base::secret::REDACTED;
use pitstop_domain::base::shell;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Kind, Plan, Step, StepKind};
use std::time::Duration;

/// This version has fewer steps, and may show the patch command without quotes, which cannot be parsed
/// unambiguously.
const FIRST_RELEASE: &str = "0.1.0";

/// Starts from the local configuration and overrides whatever the plans of the run and of its nodes show.
pub(crate) fn infer(record: &Record, plan: &Plan, backends: &Backends) -> RunSpec {
    let mut spec = RunSpec::capture(plan, backends);
    spec.health = super::HealthSpec::default();
    if plan.steps.iter().any(|step| step.kind == StepKind::Settle) {
        spec.settle = backends.settings.timing.planned_settle_period(plan);
        spec.settle_control_plane = spec.settle;
    }

    let children = journal::read_node_runs(record);
    let records = || std::iter::once(record).chain(&children);
    let find = |kind: StepKind| {
        records().filter_map(Record::plan).flat_map(|plan| &plan.steps).find(|step| step.kind == kind)
    };

    let mut set = |slot: SpecSlot, args: Option<SpecArgs>, timeout: Option<Duration>| {
        let local = spec.values.remove(&slot).map(|value| value.timeout);
        let timeout = timeout.or(local).unwrap_or(SHORT_TIMEOUT);
        spec.values.extend(args.map(|args| (slot, SpecValue { args, timeout })));
    };

    let displayed = |step: &Step| SpecArgs::Displayed(step.command.clone());
    set(SpecSlot::HookBefore, find(StepKind::Before).map(displayed), None);
    set(SpecSlot::HookAfter, find(StepKind::After).map(displayed), None);
    set(SpecSlot::HookBeforeNode, None, None);
    set(SpecSlot::HookAfterNode, None, None);

    // Only a step that runs a command may be skipped.
    set(SpecSlot::Provision, find(StepKind::Provision).filter(|step| step.may_skip).map(displayed), None);
    if SpecSlot::used_by(plan).any(|slot| slot == SpecSlot::Command) {
        set(SpecSlot::Command, find(StepKind::NodeRun).or(find(StepKind::Command)).map(displayed), None);
    }
    if let Some(flags) = records().find_map(kubeadm_flags) {
        set(SpecSlot::KubeadmFlags, Some(SpecArgs::Displayed(flags)), None);
    }

    if let Some(reboot) = find(StepKind::Reboot) {
        let patch = find(StepKind::Patch);
        let args = patch.map(|step| patch_args(step, &record.header.program));
        set(SpecSlot::Patch, args, patch.map(|step| step.timeout.saturating_sub(SHORT_TIMEOUT)));
        set(SpecSlot::Reboot, reboot.what.starts_with("have ").then(|| displayed(reboot)), None);
        spec.manual_reboot = reboot.command.starts_with('#');
    }
    spec
}

/// Rearranges rebuilt steps into the layout of the version that planned `record`.
pub(crate) fn adapt_steps(record: &Record, steps: &mut Vec<Step>) {
    if record.header.program != FIRST_RELEASE || record.header.kind == Kind::Resolve {
        return;
    }
    steps.retain(|step| step.kind != StepKind::WorkloadRecovery);
    let position = |kind: StepKind| steps.iter().position(|step| step.kind == kind);
    if let (Some(versions), Some(fetch)) = (position(StepKind::Versions), position(StepKind::Fetch)) {
        steps[versions..fetch].rotate_left(1);
    }
}

/// Until 0.10.0, the default wait for marked work had no step. The drain of such a plan stops for that work instead.
pub(crate) fn drop_default_wait(stored: &pitstop_domain::Plan, steps: &mut Vec<Step>) {
    let is_wait = |step: &Step| step.kind == StepKind::WaitForPods;
    if stored.drain.selected_wait().is_none() && !stored.steps.iter().any(is_wait) {
        steps.retain(|step| !is_wait(step));
    }
}

/// Parses `ssh NODE COMMAND`.
fn patch_args(step: &Step, program: &str) -> SpecArgs {
    let remote = step.command.splitn(3, ' ').nth(2).unwrap_or_default();
    let argv = shell::split(remote).and_then(|args| shell::split(&args.join(" "))).unwrap_or_default();
    let is_exact =
        program != FIRST_RELEASE && !remote.contains(REDACTED) && shell::join_for_ssh(&argv) == remote;
    if is_exact { SpecArgs::Plain(argv) } else { SpecArgs::Displayed(remote.to_owned()) }
}

/// Returns the extra flags of a kubeadm command that the run has already started.
fn kubeadm_flags(record: &Record) -> Option<String> {
    record.changes.iter().find_map(|announced| {
        let Change::Patch { command, .. } = &announced.change else { return None };
        let args = command.strip_prefix("kubeadm upgrade ")?;
        let flags = args.strip_prefix("node ").or_else(|| Some(args.split_once(" --yes ")?.1))?;
        Some(flags.to_owned())
    })
}
