//! Alerting rules as Prometheus reports them, and the signs that one may be missing an alert.

use super::{MAX_WARM_UP, MIN_WARM_UP, Uptime};
use crate::monitoring::Labels;
use pitstop_domain::Stamp;
use serde::Deserialize;
use std::time::Duration;

#[derive(Deserialize)]
pub(super) struct RuleGroups {
    pub(super) groups: Vec<RuleGroup>,
}

#[derive(Deserialize)]
pub(super) struct RuleGroup {
    /// In seconds.
    #[serde(default)]
    pub(super) interval: f64,
    pub(super) rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Rule {
    #[serde(rename = "type")]
    pub(super) kind: String,
    name: String,
    labels: Labels,
    health: String,
    last_error: String,
    last_evaluation: String,
    pub(super) alerts: Option<Vec<RuleAlert>>,
    /// The evaluation interval of its group.
    #[serde(skip)]
    pub(super) interval: Duration,
}

/// What one response says about a rule that can block maintenance.
pub(super) struct RuleState {
    name: String,
    health: String,
    last_error: String,
    evaluated: Option<Stamp>,
    interval: Duration,
    /// Since when its oldest blocking alert has been pending.
    pending_since: Option<Stamp>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RuleAlert {
    pub(super) labels: Labels,
    state: String,
    active_at: String,
}

impl RuleAlert {
    pub(super) fn since(&self) -> Option<Stamp> {
        Stamp::parse(&self.active_at)
    }
}

impl Rule {
    pub(super) fn alerts_in(&self, state: &str) -> impl Iterator<Item = &RuleAlert> {
        self.alerts.iter().flatten().filter(move |alert| alert.state == state)
    }

    /// Returns the labels that every alert of the rule has.
    pub(super) fn fixed_labels(&self) -> Labels {
        let mut fixed = self.labels.clone();
        fixed.retain(|_, value| !value.contains("{{"));
        fixed.insert("alertname".to_owned(), self.name.clone());
        fixed
    }

    pub(super) fn state(&self) -> RuleState {
        RuleState {
            name: self.name.clone(),
            health: self.health.clone(),
            last_error: self.last_error.clone(),
            evaluated: Stamp::parse(&self.last_evaluation),
            interval: self.interval,
            pending_since: self.alerts_in("pending").filter_map(RuleAlert::since).min(),
        }
    }
}

impl RuleState {
    /// Explains why the rule might be missing an alert.
    pub(super) fn unreliable_reason(&self, uptime: Option<Uptime>) -> Option<String> {
        let name = &self.name;
        let interval = self.interval;
        if self.health == "err" {
            return Some(format!("rule {name} cannot be evaluated ({})", self.last_error));
        }
        if self.health != "ok" {
            return Some(format!("rule {name} has not been evaluated yet"));
        }

        // The first evaluation can precede the first scrape.
        let warm = uptime?.started.plus(interval.saturating_mul(2).clamp(MIN_WARM_UP, MAX_WARM_UP));
        if self.evaluated.is_some_and(|evaluated| evaluated < warm) {
            return Some(format!("it has just started and has not evaluated rule {name} on complete data"));
        }

        // A restart with an empty disk resets the `for` duration of the alerts that were firing.
        self.pending_since.is_some_and(|since| since <= warm.plus(interval)).then(|| {
            format!("alert {name} has been pending since the server started, and may have been firing")
        })
    }
}
