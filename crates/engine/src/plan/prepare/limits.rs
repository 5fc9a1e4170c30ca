//! Tells the caller's own limits apart from obstacles in the cluster.
//!
//! Both refuse a run. A preview reports both, but its result can be limited to the obstacles, so that a
//! viewer or a read-only pipeline learns whether an operator could start the run. A refusal is an obstacle
//! unless it is recorded here.

use super::Prepared;
use crate::check::gate::GateInput;
use crate::context::host_access::preview;
use crate::setup::settings::Backends;
use pitstop_domain::{EtcdView, Failure, FailureKind, Gate, GateId, LoginFailure, Verdict};

impl Prepared {
    /// Records a refusal that is due to who calls, from where or when.
    pub fn refuse_caller(&mut self, failure: Failure) {
        self.limits.push(failure.clone());
        self.refusals.push(failure);
    }

    /// Records a refusal, which is a limit of the caller if a permission is missing.
    pub fn refuse_for(&mut self, failure: Failure) {
        if failure.kind == FailureKind::Forbidden {
            self.refuse_caller(failure);
        } else {
            self.refusals.push(failure);
        }
    }

    /// Returns whether the run would be refused whoever started it.
    pub(super) fn has_obstacle(&self) -> bool {
        self.refusals.iter().any(|refusal| !self.limits.contains(refusal))
    }

    /// Removes the caller's limits from the refusals. Use the result only for a preview, never to start a
    /// run.
    pub fn set_limits_aside(&mut self) {
        self.refusals.retain(|refusal| !self.limits.contains(refusal));
        self.pod_refusal = None;
    }

    /// Returns whether the caller may only look at the cluster. Such a caller is not expected to reach hosts
    /// or etcd.
    fn is_spectator(&self, backends: &Backends) -> bool {
        backends.cluster.is_read_only()
            || self.limits.iter().any(|limit| limit.kind == FailureKind::Forbidden)
    }

    /// Returns whether `failure` to reach a host is due to the caller.
    ///
    /// For an operator, only a rejected login is. A host that does not respond may be at fault itself.
    pub(crate) fn is_locked_out(&self, backends: &Backends, failure: &Failure) -> bool {
        match failure.no_login {
            Some(LoginFailure::NotAccepted) => true,
            Some(_) => self.is_spectator(backends),
            None => failure.kind.is_transient() && self.is_spectator(backends),
        }
    }
}

/// The sources of evidence that the caller cannot reach.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Unreached {
    hosts: bool,
    etcd: bool,
}

impl Unreached {
    /// Determines the sources from a preflight's `input`, if the plan has one.
    pub(super) async fn find(backends: &Backends, prepared: &Prepared, input: Option<&GateInput>) -> Self {
        let host_failure = input.and_then(|input| input.host.as_ref()?.as_ref().err());
        let pod_denial = match input.and_then(|input| input.node.as_ref()) {
            Some(node) if backends.host_pods().is_some() => preview::dry_run(backends, node).await.err(),
            _ => None,
        };
        let hosts = backends.hosts.is_none()
            || pod_denial.is_some_and(|failure| failure.kind == FailureKind::Forbidden)
            || host_failure.is_some_and(|failure| prepared.is_locked_out(backends, failure));
        let Some(client) = &backends.etcd else { return Self { hosts, etcd: true } };

        let etcd = match input.and_then(|input| input.etcd.as_ref()).map(|samples| &samples.second) {
            // The health ports need no credentials, and may show a member that is down.
            Some(Ok(view)) if shows_failure(view) => false,
            Some(Err(failure)) if failure.kind == FailureKind::Forbidden => true,
            Some(Err(_)) if prepared.is_spectator(backends) => true,
            _ => client.lacks_credentials().await,
        };
        Self { hosts, etcd }
    }

    /// Returns whether `gate` does not pass only because of what the caller lacks.
    pub(super) fn explains(self, gate: &Gate) -> bool {
        let is_unknown = gate.verdict == Verdict::Unknown;
        match gate.name {
            _ if gate.verdict.allows_progress() => false,
            GateId::Permissions => true,
            GateId::HostIdentity | GateId::HostReady => self.hosts && is_unknown,
            GateId::HostAccess | GateId::UpgradeHosts => self.hosts,
            GateId::EtcdHealthy => self.etcd && is_unknown,
            GateId::EtcdQuorum | GateId::EtcdRead | GateId::EtcdUpgrade => self.etcd,
            _ => false,
        }
    }
}

/// Returns whether some members respond, and not all are healthy.
fn shows_failure(view: &EtcdView) -> bool {
    view.all_members().any(|member| member.is_responsive())
        && view.all_members().any(|member| !member.health.is_healthy())
}
