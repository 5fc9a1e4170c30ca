//! The specification of a run: everything that decides what the run does to a node.
//!
//! The first journal header stores it, and every resume or abort restores its settings from there. A journal
//! that came from the in-cluster copy is untrusted: its plan is rebuilt and compared, its history is checked,
//! and its commands and destinations are used only if they match the local configuration or the user approved
//! them.

pub(crate) mod details;
mod difference;
mod health;
pub(crate) mod legacy;
mod monitoring;
mod safeguards;
pub(crate) mod slot;

pub use safeguards::Safeguard;

use super::journal::Record;
use crate::setup::hosts::HostAccess;
use crate::setup::service::RebootMethod;
use crate::setup::settings::{Backends, Settings};
use health::HealthSpec;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::health::checklist::ComponentSpec;
use pitstop_domain::health::probe::{Budget, ProbePace};
use pitstop_domain::{
    Failure, FailureKind, NodeName, Plan, ProbeSpec, ProbeTarget, Request, RollAction, StepKind, cmd,
};
use serde::{Deserialize, Serialize};
pub(crate) use slot::SpecSlot;
use slot::SpecValue;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// The request and settings that a run was started with. Contains no secrets.
///
/// Credentials, maintenance windows and polling timeouts are not included: they belong to the machine that
/// drives the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSpec {
    pub(crate) request: Request,
    /// Commands and destinations. A slot that is absent was not configured or is not used by this run.
    pub(crate) values: BTreeMap<SpecSlot, SpecValue>,
    pub(crate) manual_reboot: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skips_network_test: bool,
    /// The commands that were declared to reboot their node, which decides the steps of a node run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) rebooting_commands: BTreeSet<String>,
    /// How hosts are reached, or `None` if the run was started by a version that had only SSH.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hosts: Option<HostAccess>,
    /// The run's nodes that had a management controller configured.
    pub(crate) bmc_nodes: Vec<NodeName>,
    pub(crate) components: Vec<ComponentSpec>,
    pub(crate) probes: Vec<StoredProbe>,
    #[serde(default, skip_serializing_if = "HealthSpec::is_empty")]
    pub(crate) health: HealthSpec,
    pub(crate) lease_namespace: String,
    pub(crate) snapshot_dir: String,
    pub(crate) snapshots_kept: usize,
    pub(crate) backup_max_age: Option<Duration>,
    pub(crate) settle: Duration,
    pub(crate) settle_control_plane: Duration,
    /// `None` in runs of versions that did not wait for load balancers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) load_balancer_delay: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredProbe {
    pub(crate) name: String,
    pub(crate) address: String,
    /// Whether credentials or a query string were removed from the address.
    pub(crate) redacted: bool,
    pub(crate) pace: ProbePace,
    pub(crate) budget: Budget,
    pub(crate) ca: Option<String>,
    pub(crate) from_flag: bool,
}

impl StoredProbe {
    pub(crate) fn new(probe: &ProbeSpec) -> Self {
        Self {
            name: probe.name.clone(),
            address: probe.target.redacted(),
            redacted: probe.target.storable_address().is_none(),
            pace: probe.pace,
            budget: probe.budget,
            ca: probe.ca.as_ref().map(|path| path.display().to_string()),
            from_flag: probe.is_ad_hoc,
        }
    }

    /// Returns `None` if the stored address is incomplete.
    pub(crate) fn to_probe(&self) -> Option<ProbeSpec> {
        Some(ProbeSpec {
            name: sanitize(&self.name),
            target: ProbeTarget::parse(&self.address).ok().filter(|_| !self.redacted)?,
            pace: self.pace,
            budget: self.budget,
            ca: self.ca.as_ref().map(PathBuf::from),
            is_ad_hoc: self.from_flag,
        })
    }
}

impl RunSpec {
    /// Records the settings of `backends` that `plan` depends on.
    pub fn capture(plan: &Plan, backends: &Backends) -> Self {
        let settings = &backends.settings;
        let value = |slot: SpecSlot| Some((slot, SpecValue::new(slot, slot.get(settings, plan)?)));
        let has_bmc = |node: &&NodeName| settings.service.bmc.contains_key(*node);
        Self {
            request: request_of(plan),
            values: SpecSlot::used_by(plan).filter_map(value).collect(),
            manual_reboot: settings.service.reboot_method == RebootMethod::Manual,
            skips_network_test: !settings.service.tests_network,
            rebooting_commands: settings.service.rebooting_commands.clone(),
            hosts: Some(HostAccess { is_forced: false, ..settings.service.hosts.clone() }),
            bmc_nodes: plan.nodes.iter().filter(has_bmc).cloned().collect(),
            components: settings.components.clone(),
            probes: backends.probes.specs().map(StoredProbe::new).collect(),
            health: HealthSpec::capture(plan, &settings.service.health),
            lease_namespace: settings.lease_namespace.clone(),
            snapshot_dir: settings.snapshot_dir.display().to_string(),
            snapshots_kept: settings.backup.keep,
            backup_max_age: settings.backup.max_age,
            settle: settings.timing.settle,
            settle_control_plane: settings.timing.settle_control_plane,
            load_balancer_delay: Some(settings.timing.load_balancer_delay),
        }
    }

    /// Returns the stored specification, or infers one for a journal that predates specifications.
    pub(crate) fn of(record: &Record, plan: &Plan, backends: &Backends) -> Self {
        record.header.spec.as_deref().cloned().unwrap_or_else(|| legacy::infer(record, plan, backends))
    }

    /// Returns whether [`Self::apply_options`] would keep the components and waits of `settings`.
    pub(crate) fn has_options_of(&self, settings: &Settings) -> bool {
        let timing = &settings.timing;
        self.components == settings.components
            && !(self.skips_network_test && settings.service.tests_network)
            && self.settle == timing.settle
            && self.settle_control_plane == timing.settle_control_plane
            && self.load_balancer_delay.is_none_or(|delay| delay == timing.load_balancer_delay)
    }

    /// Applies the settings that run no command and send no data.
    pub(crate) fn apply_options(&self, settings: &mut Settings) {
        if self.manual_reboot {
            settings.service.reboot_method = RebootMethod::Manual;
        }
        // The test also stays off if this machine has turned it off since.
        settings.service.tests_network &= !self.skips_network_test;
        settings.service.rebooting_commands = self.rebooting_commands.clone();
        settings.components = self.components.clone();
        settings.backup.max_age = settings.backup.max_age.or(self.backup_max_age);
        settings.timing.settle = self.settle;
        settings.timing.settle_control_plane = self.settle_control_plane;
        settings.timing.load_balancer_delay =
            self.load_balancer_delay.unwrap_or(settings.timing.load_balancer_delay);
    }
}

/// Lists the nodes, options, accepted checks and progress that an in-cluster copy claims.
pub fn describe_copy(record: &Record, backends: &Backends) -> Vec<String> {
    let Some(plan) = record.plan() else { return Vec::new() };
    let lines = details::describe(record, plan, &RunSpec::of(record, plan, backends));
    lines.iter().map(|line| escape(line)).collect()
}

/// Returns whether the patch command in `backends` is the one that the run was started with. No command on
/// both sides counts as a match.
pub fn patch_matches(backends: &Backends, record: &Record) -> bool {
    let Some(plan) = record.plan() else { return true };
    let spec = RunSpec::of(record, plan, backends);
    match (spec.values.get(&SpecSlot::Patch), &backends.settings.service.patch) {
        (Some(value), Some(local)) => value.matches(&local.argv),
        (value, local) => value.is_none() && local.is_none(),
    }
}

/// Recovers the request from a plan. The reasons for accepted checks are omitted because they are free text.
pub fn request_of(plan: &Plan) -> Request {
    Request {
        drain: plan.drain.clone(),
        lock: plan.lock,
        outage: plan.outage,
        accept: plan.accept.keys().map(|gate| (gate.clone(), String::new())).collect(),
        resolve: plan.resolve.clone(),
        roll: plan.roll.as_ref().map(|roll| Box::new(roll.options.clone())),
        to: plan.destination(),
        next_boot: plan.next_boot,
        keep_until: plan.steps.iter().find_map(|step| step.not_before),
        ..Request::new(plan.kind, plan.nodes.clone())
    }
}

/// Returns the given step kinds of `plan`, plus the configurable steps that its node runs contain if a node
/// run is among them.
pub(crate) fn with_node_steps(plan: &Plan, kinds: impl Iterator<Item = StepKind>) -> BTreeSet<StepKind> {
    let mut kinds: BTreeSet<StepKind> = kinds.collect();
    // The roll of the selected nodes inherits the settings of the run that selects them.
    if kinds.contains(&StepKind::Select) {
        kinds.extend([StepKind::Before, StepKind::Backup, StepKind::NodeRun, StepKind::After]);
    }

    // In a node run, these steps run a command that is declared to reboot, and its check.
    if matches!(plan.roll_action(), Some(RollAction::Command(_))) && kinds.contains(&StepKind::Back) {
        kinds.remove(&StepKind::Reboot);
        kinds.insert(StepKind::Command);
    }

    let Some(roll) = plan.roll.as_ref().filter(|_| kinds.contains(&StepKind::NodeRun)) else { return kinds };
    if roll.options.action != RollAction::DrainOnly {
        kinds.extend([StepKind::BeforeNode, StepKind::AfterNode]);
    }

    kinds.extend::<&[StepKind]>(match &roll.options.action {
        RollAction::Reboot => &[StepKind::Patch, StepKind::Reboot],
        RollAction::DrainOnly => &[],
        RollAction::Command(_) => &[StepKind::Command],
        RollAction::Upgrade(upgrade) if upgrade.reboots => {
            &[StepKind::Kubeadm, StepKind::Patch, StepKind::Reboot]
        }
        RollAction::Upgrade(_) => &[StepKind::Kubeadm],
    });
    kinds
}

/// Builds the error for an in-cluster copy that fails verification.
pub(crate) fn invalid_copy(record: &Record, reason: &str) -> Failure {
    let run = record.header.parent.as_ref().unwrap_or(&record.header.run);
    let message = format!("the in-cluster copy of run {run} is inconsistent: {reason}");
    let uncordon = cmd!("pitstop uncordon NODE");
    let unlock = cmd!("pitstop runs unlock");
    Failure::new(FailureKind::Denied, escape(&message)).with_hint(format!(
        "check who edited the pitstop ConfigMap, and resume or abort the run on the machine that started it; to \
         clean up without it, use {uncordon} and {unlock}"
))
}

/// Makes control and invisible characters visible. Removing them could hide part of a command.
pub(crate) fn escape(text: &str) -> String {
    let visible = |ch: char| {
        let text = ch.to_string();
        if sanitize(&text) == text { text } else { ch.escape_default().to_string() }
    };
    text.chars().map(visible).collect()
}
