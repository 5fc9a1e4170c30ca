//! The health checks and monitoring settings of a specification, and how a resume merges them with the local
//! ones.
//!
//! The run's values win, as for the patch command. Checks that exist only locally stay in effect, so that
//! editing a copy cannot remove them.

use super::Safeguard;
use super::monitoring::StoredMonitoring;
use super::slot::{SpecArgs, SpecSlot, SpecValue};
use crate::setup::health_options::{Bounds, HealthCheck, HealthOptions, disrupts_nodes};
use crate::setup::service::CommandSpec;
use pitstop_domain::Plan;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The checks and monitoring settings that a run was started with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthSpec {
    checks: Vec<StoredCheck>,
    monitoring: StoredMonitoring,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredCheck {
    name: String,
    /// The command or query, with the time for which it is retried.
    value: SpecValue,
    bounds: Option<Bounds>,
    #[serde(rename = "command_timeout_seconds", with = "pitstop_domain::base::time::seconds")]
    command_timeout: Duration,
    after_drain: bool,
}

impl StoredCheck {
    fn new(check: &HealthCheck) -> Self {
        let command = CommandSpec { argv: check.args.clone(), timeout: check.timeout };
        Self {
            name: check.name.clone(),
            value: SpecValue::new(SpecSlot::CommandCheck, command),
            bounds: check.bounds,
            command_timeout: check.command_timeout,
            after_drain: check.after_drain,
        }
    }

    fn to_check(&self) -> HealthCheck {
        HealthCheck {
            name: self.name.clone(),
            args: self.value.to_patch().argv,
            bounds: self.bounds,
            timeout: self.value.timeout,
            command_timeout: self.command_timeout,
            after_drain: self.after_drain,
        }
    }

    /// Describes everything that decides whether the check passes.
    fn item(&self) -> String {
        let how = self.bounds.map_or_else(|| "runs locally".to_owned(), |bounds| format!("PromQL, {bounds}"));
        let when = if self.after_drain { "" } else { ", not after a drain" };
        format!("health check {} ({how}{when}): {}", self.name, self.value.line())
    }
}

/// The result of a merge.
#[derive(Default)]
pub(crate) struct HealthMerge {
    /// The values that the run will use, each with whether it is configured locally.
    pub(crate) required: Vec<(String, bool)>,
    /// Values that only the local configuration can supply.
    pub(crate) missing: Vec<String>,
    /// Local values that the run's own replace.
    pub(crate) ignored: Vec<String>,
    /// Anything else that the user should know.
    pub(crate) notes: Vec<String>,
}

impl HealthSpec {
    /// Records `options` if `plan` uses them.
    pub(crate) fn capture(plan: &Plan, options: &HealthOptions) -> Self {
        if !disrupts_nodes(plan) {
            return Self::default();
        }
        Self {
            checks: options.checks.iter().map(StoredCheck::new).collect(),
            monitoring: StoredMonitoring::new(&options.monitoring),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn durations(&self) -> impl Iterator<Item = Duration> {
        let checks = self.checks.iter().flat_map(|check| [check.value.timeout, check.command_timeout]);
        checks.chain([self.monitoring.timeout])
    }

    /// Describes each value that needs approval on another machine.
    pub(crate) fn items(&self) -> Vec<String> {
        self.merge(&mut HealthOptions::default(), true).required.into_iter().map(|(item, _)| item).collect()
    }

    /// Lists the checks, the blocking alerts and the silencing.
    pub(crate) fn safeguards(&self) -> Vec<Safeguard> {
        let check = |check: &StoredCheck| {
            let name = format!("health check {}", check.name);
            let value = check.item().strip_prefix(&name).unwrap_or_default().trim().to_owned();
            Safeguard::new(name, "[[health_check]]", value)
        };
        self.checks.iter().map(check).chain(self.monitoring.safeguards()).collect()
    }

    /// Sets the values for rebuilding a plan. They must not be executed.
    ///
    /// `has_local_checks` is set for a node run with health steps, which may stem from the configuration of a
    /// machine that resumed the roll.
    pub(crate) fn apply_for_planning(&self, options: &mut HealthOptions, has_local_checks: bool) {
        let local =
            std::mem::replace(&mut options.checks, self.checks.iter().map(StoredCheck::to_check).collect());
        options.monitoring = self.monitoring.for_planning();
        if has_local_checks && options.checks.is_empty() {
            options.checks.push(local.into_iter().next().unwrap_or_default());
        }
    }

    /// Applies the run's values to `options`. The paths of tokens and certificates are used only if `is_own`
    /// is set, because a copy must not choose which files this machine reads and sends.
    pub(crate) fn merge(&self, options: &mut HealthOptions, is_own: bool) -> HealthMerge {
        let mut merge = HealthMerge::default();
        let mut local_checks = std::mem::take(&mut options.checks);
        for stored in &self.checks {
            let local = local_checks.extract_if(.., |check| check.name == stored.name).next();
            let item = stored.item();
            let mut check = stored.to_check();
            let local_item = local.as_ref().map(|local| StoredCheck::new(local).item());
            let same =
                local.filter(|local| local_item.as_ref() == Some(&item) && stored.value.matches(&local.args));
            merge.required.push((item.clone(), same.is_some()));

            match same {
                Some(local) => check.args = local.args,
                None if matches!(stored.value.args, SpecArgs::Plain(_)) => merge.ignored.extend(local_item),
                None => merge
                    .missing
                    .push(format!("{item}; the journal does not store it in full, so set [[health_check]]")),
            }
            options.checks.push(check);
        }

        for check in &local_checks {
            merge.notes.push(format!(
                "also applying health check {}, which the run was not started with",
                check.name
            ));
        }
        options.checks.append(&mut local_checks);
        self.monitoring.merge(&mut options.monitoring, is_own, &mut merge);
        merge
    }
}
