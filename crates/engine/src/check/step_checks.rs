//! Evaluates the checks of one step, both for a run and before it starts.

use super::gate::hosts::patch_access;
use super::gate::{
    CheckPurpose, DetailCache, GateInput, NextBoots, check_hosts, evaluate_checks, failed_gates,
    ignore_transient,
};
use crate::context::StepContext;
use crate::context::host_access::{hold_if_ready, reach_etcd};
use crate::setup::overrides::Overrides;
use crate::setup::pending::pending_nodes;
use crate::setup::settings::Backends;
use futures::FutureExt;
use pitstop_domain::health::gate::Unacceptable;
use pitstop_domain::{
    Failure, Gate, GateId, Kind, NodeName, Plan, RollAction, RunId, Step, StepKind, Verdict,
};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a roll spends checking the hosts of its later nodes.
pub(crate) const HOST_BUDGET: Duration = Duration::from_secs(45);

/// Evaluates the checks of one step of a plan.
pub(crate) struct StepChecks<'a> {
    pub backends: &'a Backends,
    pub plan: &'a Plan,
    pub step: &'a Step,
    pub accepted: &'a Overrides,
    /// Other nodes that the same roll is working on.
    pub siblings: BTreeSet<NodeName>,
    /// Whether the run has already completed or skipped its patch step.
    pub is_patched: bool,
}

impl StepChecks<'_> {
    /// Reads the cluster once and evaluates the checks for `purpose`.
    pub async fn read(
        &self,
        purpose: CheckPurpose,
        details: &mut DetailCache,
    ) -> Result<(GateInput, Vec<Gate>), Failure> {
        let node = self.node().await?;
        let has_etcd_checks =
            self.step.gates.iter().any(|gate| matches!(gate, GateId::EtcdQuorum | GateId::EtcdMember));
        let had_etcd = has_etcd_checks && self.step.node.as_ref() == Some(&node);
        let backends = self.backends_for_reading();
        let mut input = GateInput::fetch_with_role(&backends, Some(&node), had_etcd, purpose).boxed().await;
        if matches!(input.purpose, CheckPurpose::Before { .. }) {
            crate::setup::platform::ensure_supported(
                self.plan,
                &input.cluster,
                &self.backends.settings.service,
            )?;
        }

        input.sibling_nodes = self.siblings.clone();
        input.reboots_target = match self.plan.roll_action() {
            None | Some(RollAction::Reboot) => true,
            Some(RollAction::Command(name)) => {
                self.backends.settings.service.rebooting_commands.contains(name)
            }
            // kubeadm needs a healthy control plane on its own node.
            Some(RollAction::Upgrade(_) | RollAction::DrainOnly) => false,
        };
        input.run_nodes = self.plan.nodes.iter().cloned().collect();

        if let (Some(hosts), Some(row), Some(Ok(readiness))) =
            (&self.backends.hosts, input.cluster.nodes.get(&node), &mut input.readiness)
        {
            if self.is_roll_preflight() {
                ignore_transient(readiness);
            }
            patch_access::check(hosts, row, self.pending_patch(), readiness).boxed().await;
        }

        let mut gates = self.evaluate(&input);
        if matches!(&failed_gates(&gates)[..], [last] if last.name == GateId::EtcdHash)
            && input.etcd.is_some()
        {
            input.fetch_hashes(self.backends).await;
            gates = self.evaluate(&input);
        }
        details.annotate(&self.backends.cluster, &mut gates).await;
        Ok((input, gates))
    }

    /// Halves the time between the samples of etcd in a preflight that can take the first only once a host
    /// pod has started.
    ///
    /// The other half passes during the backup and the drain, and the checks before the reboot require all of
    /// it.
    fn backends_for_reading(&self) -> Cow<'_, Backends> {
        let repeats_check =
            |step: &Step| step.kind == StepKind::Recheck && step.gates.contains(&GateId::EtcdHealthy);
        let is_early =
            self.step.kind == StepKind::Preflight && self.plan.applicable_steps().any(repeats_check);
        if !is_early || self.backends.host_pods().is_none() {
            return Cow::Borrowed(self.backends);
        }
        let mut backends = self.backends.clone();
        backends.settings.timing.etcd_sample_interval /= 2;
        Cow::Owned(backends)
    }

    /// Starts the host pods that the checks for `purpose` need, if hosts are reached through pods.
    pub async fn start_host_pods(&self, ctx: &StepContext, purpose: &CheckPurpose) -> Result<(), Failure> {
        let checks_host = matches!(purpose, CheckPurpose::Before { .. }) && !self.only_drains();
        if checks_host && self.backends.host_pods().is_some() {
            hold_if_ready(ctx, &self.node().await?).await?;
        }
        reach_etcd(ctx).await
    }

    /// Checks the hosts of a roll's later nodes, if it needs them. Also returns the next
    /// boots of those hosts and of the target's.
    pub async fn later_hosts(
        &self,
        input: &GateInput,
        run: Option<&StepContext>,
    ) -> Result<(Vec<Gate>, NextBoots), Failure> {
        let mut next_boots =
            if self.only_drains() { NextBoots::default() } else { NextBoots::of_target(input) };
        let roll = match &self.plan.roll {
            Some(roll) if self.is_roll_preflight() => roll,
            _ => return Ok((Vec::new(), next_boots)),
        };
        let pending = pending_nodes(self.backends, self.plan).await?;
        let later = pending.iter().filter(|node| input.node.as_ref() != Some(*node));
        let rows: Vec<_> = later.filter_map(|node| input.cluster.nodes.get(node)).cloned().collect();
        let is_waived = self.accepted.contains(&GateId::UpgradeHosts, self.step.kind);
        if rows.is_empty() || self.only_drains() || self.backends.hosts.is_none() || is_waived {
            return Ok((Vec::new(), next_boots));
        }

        let hosts =
            check_hosts(self.backends, input, rows, self.pending_patch(), HOST_BUDGET, run).boxed().await;
        // Accepting `host-access` leaves every host to its own node's preflight.
        let is_deferred = self.accepted.contains(&GateId::HostAccess, self.step.kind);
        let boot =
            hosts.next_boots.gate(input.at).filter(|gate| !gate.verdict.allows_progress() && !is_deferred);
        next_boots.0.extend(hosts.next_boots.0);

        let mut gates = Vec::new();
        for mut gate in std::iter::once(hosts.access).chain(boot) {
            if roll.options.keep_going && !gate.verdict.allows_progress() {
                gate.verdict = Verdict::Accepted("--keep-going".to_owned());
            }
            gates.push(self.accepted.apply(gate, self.step.kind));
        }
        Ok((gates, next_boots))
    }

    /// Returns the node to check: the step's own, or for a roll the first one that is not skipped.
    async fn node(&self) -> Result<NodeName, Failure> {
        let pending =
            if self.is_roll_preflight() { pending_nodes(self.backends, self.plan).await.ok() } else { None };
        let node = pending.into_iter().flatten().next().or_else(|| self.step.node.clone());
        node.ok_or_else(|| failure!(Unexpected, "the step has no node"))
    }

    fn evaluate(&self, input: &GateInput) -> Vec<Gate> {
        let apply_overrides = |mut gate: Gate| {
            if self.only_drains()
                && matches!(gate.name, GateId::HostIdentity | GateId::HostReady | GateId::NextBoot)
            {
                gate =
                    gate.name.gate(Verdict::NotApplicable, "a drain does not require host access", gate.at);
            }

            // With the control plane of another node failing, this node's may be the last that works.
            if gate.name == GateId::StaticPods
                && input.is_control_plane
                && matches!(input.purpose, CheckPurpose::Before { .. })
            {
                return self.accepted.refuse(gate, Unacceptable::ControlPlane);
            }
            self.accepted.apply(gate, self.step.kind)
        };
        evaluate_checks(input).into_iter().map(apply_overrides).collect()
    }

    /// Returns the patch command that the run has yet to execute, or an empty slice if there is none.
    fn pending_patch(&self) -> &[String] {
        let patches = match self.plan.roll_action() {
            Some(RollAction::Reboot) if self.is_roll_preflight() => true,
            Some(RollAction::Upgrade(upgrade)) if self.is_roll_preflight() => upgrade.reboots,
            _ => self.plan.applicable_steps().any(|step| step.kind == StepKind::Patch),
        };
        match &self.backends.settings.service.patch {
            Some(patch) if patches && !self.is_patched => &patch.argv,
            _ => &[],
        }
    }

    fn is_roll_preflight(&self) -> bool {
        self.plan.kind == Kind::Roll && self.step.kind == StepKind::Preflight
    }

    fn only_drains(&self) -> bool {
        self.plan.roll.as_ref().is_some_and(|roll| roll.options.action == RollAction::DrainOnly)
    }
}

/// Returns what to read before `plan` changes a node. `run` owns the lock if `is_locked` is set.
pub(crate) fn before_change(plan: &Plan, run: Option<RunId>, is_locked: bool) -> CheckPurpose {
    if plan.kind == Kind::Replace {
        CheckPurpose::Loss { run, is_locked, lock: plan.lock }
    } else {
        CheckPurpose::Before { run, is_locked, lock: plan.lock, outage: plan.outage }
    }
}
