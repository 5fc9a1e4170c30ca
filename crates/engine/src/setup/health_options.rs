//! The configured health checks, monitoring and per-node hooks.

use super::service::CommandSpec;
use pitstop_backend::monitoring::Monitoring;
use pitstop_domain::base::text::join;
use pitstop_domain::{GateId, Plan};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The health checks, monitoring servers and per-node hooks of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthOptions {
    pub checks: Vec<HealthCheck>,
    pub monitoring: Monitoring,
    /// The local hook that runs before each node is drained for a reboot or an upgrade.
    pub before_node: Option<CommandSpec>,
    /// The local hook that runs after each such node is uncordoned.
    pub after_node: Option<CommandSpec>,
}

impl HealthOptions {
    /// Returns the ID and timeout of each configured check, including the one for alerts.
    pub(crate) fn timeouts(&self) -> impl Iterator<Item = (GateId, Duration)> {
        let monitoring = &self.monitoring;
        let alerts = (!monitoring.block_on.is_empty()).then_some((GateId::Alerts, monitoring.timeout));
        self.checks.iter().map(|check| (check.id(), check.timeout)).chain(alerts)
    }
}

/// A user-defined condition that must hold before and after each node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCheck {
    pub name: String,
    /// A program and its arguments, or a single PromQL query if `bounds` is set.
    pub args: Vec<String>,
    pub bounds: Option<Bounds>,
    /// How long a run retries the check before it stops.
    pub timeout: Duration,
    /// How long one execution of the command may take.
    pub command_timeout: Duration,
    /// Whether the check must also pass after a node that stays drained or powered off.
    pub after_drain: bool,
}

impl HealthCheck {
    /// Returns the name under which the check is reported and accepted.
    pub fn id(&self) -> GateId {
        GateId::for_health_check(&self.name)
    }
}

/// The inclusive range in which every row of a query must be. The bounds are finite.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Bounds {
    pub at_least: Option<f64>,
    pub at_most: Option<f64>,
}

impl Eq for Bounds {}

impl Bounds {
    pub(crate) fn excludes(self, value: f64) -> bool {
        self.at_least.is_some_and(|least| value < least) || self.at_most.is_some_and(|most| value > most)
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let least = self.at_least.map(|least| format!("at least {least}"));
        let most = self.at_most.map(|most| format!("at most {most}"));
        f.write_str(&join(least.into_iter().chain(most), " and "))
    }
}

/// Returns whether `plan` takes a node or its pods out of service.
pub(crate) fn disrupts_nodes(plan: &Plan) -> bool {
    let rules = plan.kind.rules();
    let passes_budget = plan.resolve.as_ref().is_some_and(pitstop_domain::Resolution::needs_health_checks);
    (rules.drains || rules.cuts_power || rules.may_replace_nodes || passes_budget) && !plan.nodes.is_empty()
}
