//! Clients for Prometheus and Alertmanager, reached by URL or through the API server's Service proxy.

mod alertmanager;
mod endpoint;
mod matcher;
mod prometheus;
mod silence_rule;

pub use alertmanager::{Alertmanager, Silence};
pub use endpoint::{Address, Endpoint};
pub use matcher::{Labels, Matchers};
pub use prometheus::{Prometheus, Sample};
pub use silence_rule::SilenceRule;

use crate::{Cluster, Error, Result};
use pitstop_domain::Stamp;
use std::time::Duration;

/// Alerts that fire permanently by design.
const ALWAYS_FIRING: [&str; 2] = ["Watchdog", "InfoInhibitor"];

/// The monitoring settings of a cluster. Contains no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Monitoring {
    pub prometheus: Option<Endpoint>,
    pub alertmanager: Option<Endpoint>,
    /// An alert blocks maintenance if it matches any of these and none of `ignore`.
    pub block_on: Vec<Matchers>,
    pub ignore: Vec<Matchers>,
    /// Whether to silence the alerts of the node under maintenance.
    pub silence: bool,
    /// Which alerts those are. If this is empty, they are the ones whose `node` or `instance` label is the node.
    pub silence_rules: Vec<SilenceRule>,
    /// How long a run waits for blocking alerts to resolve.
    pub timeout: Duration,
}

/// One instance of an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    pub labels: Labels,
    pub since: Option<Stamp>,
}

impl Alert {
    /// Returns the `alertname` label.
    pub fn name(&self) -> &str {
        self.labels.get("alertname").map_or("unnamed", String::as_str)
    }

    /// Returns whether `other` is this alert, possibly with the external labels that Prometheus adds when it sends one.
    fn is_sent_as(&self, other: &Self) -> bool {
        self.labels.iter().all(|(name, value)| other.labels.get(name) == Some(value))
    }
}

impl Monitoring {
    /// Returns the Prometheus client, if one is configured.
    pub fn prometheus<'a>(&'a self, cluster: &'a Cluster) -> Option<Prometheus<'a>> {
        self.prometheus.as_ref().map(|endpoint| Prometheus { endpoint, cluster })
    }

    /// Returns the Alertmanager client, if one is configured.
    pub fn alertmanager<'a>(&'a self, cluster: &'a Cluster) -> Option<Alertmanager<'a>> {
        self.alertmanager.as_ref().map(|endpoint| Alertmanager { endpoint, cluster })
    }

    fn blocks(&self, labels: &Labels) -> bool {
        let any = |list: &[Matchers]| list.iter().any(|matchers| matchers.matches(labels));
        let is_permanent = labels.get("alertname").is_some_and(|name| ALWAYS_FIRING.contains(&name.as_str()));
        any(&self.block_on) && !any(&self.ignore) && !is_permanent
    }

    /// Returns whether a rule with these fixed labels can produce a blocking alert.
    fn may_block(&self, fixed: &Labels) -> bool {
        self.block_on.iter().any(|matchers| matchers.may_match(fixed))
            && !self.ignore.iter().any(|matchers| matchers.must_match(fixed))
    }

    /// Fetches the firing alerts that block maintenance. An alert that a person has silenced does not, but one that
    /// only pitstop has silenced does.
    ///
    /// Fails if a server is unavailable, or if it reports no such alert but has not been running long enough to know.
    pub async fn fetch_blocking_alerts(&self, cluster: &Cluster) -> Result<Vec<Alert>> {
        let (prometheus, alertmanager) = (self.prometheus(cluster), self.alertmanager(cluster));
        let rules = match &prometheus {
            Some(prometheus) => prometheus.fetch_alerts(self).await?,
            None => None,
        };
        let (mut blocking, silenced) = match &alertmanager {
            Some(alertmanager) => alertmanager.fetch_alerts().await?,
            None => Default::default(),
        };
        blocking.retain(|alert| self.blocks(&alert.labels));
        for alert in rules.iter().flat_map(|rules| &rules.firing) {
            if !blocking.iter().chain(&silenced).any(|other| alert.is_sent_as(other)) {
                blocking.push(alert.clone());
            }
        }
        if blocking.is_empty() {
            match (rules, alertmanager) {
                (Some(rules), _) => rules.incomplete.map_or(Ok(()), Err)?,
                (None, Some(alertmanager)) => alertmanager.ensure_warmed_up().await?,
                (None, None) => {
                    return Err(Error::unexpected(
                        "read alerts from",
                        "Prometheus",
                        "it has no alerting rules",
                    )
                    .hint("if another component evaluates the rules, set monitoring.alertmanager"));
                }
            }
        }
        blocking.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(blocking)
    }
}
