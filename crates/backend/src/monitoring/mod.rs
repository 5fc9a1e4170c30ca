//! Clients for Prometheus and Alertmanager, reached by URL or through the API server's Service proxy.

mod alertmanager;
mod endpoint;
mod filter;
mod matcher;
mod prometheus;
mod replicas;
mod silence_rule;

pub use alertmanager::{Alertmanager, Silence};
pub use endpoint::{Address, Endpoint};
pub use matcher::{Labels, Matchers};
pub use prometheus::{Prometheus, Sample};
pub use replicas::Coverage;
pub use silence_rule::SilenceRule;

use crate::{Cluster, Error, Result};
use alertmanager::ReceivedAlerts;
use filter::{AlertFilter, AlertIndex};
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
    /// Which alerts those are. If this is empty, they are the ones whose `node` or `instance` label is the
    /// node.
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

    /// Fetches the firing alerts that block maintenance. An alert that a person has silenced does not, but
    /// one that only pitstop has silenced does.
    ///
    /// Fails if a server is unavailable, or if it reports no such alert but its data may be incomplete.
    pub async fn fetch_blocking_alerts(&self, cluster: &Cluster, coverage: Coverage) -> Result<Vec<Alert>> {
        let alertmanager = self.alertmanager(cluster);
        let ReceivedAlerts { mut blocking, silenced, silences } = match &alertmanager {
            Some(alertmanager) => alertmanager.fetch_alerts(self, coverage).await?,
            None => ReceivedAlerts::default(),
        };
        // Once an alert blocks, the other replicas cannot change the result.
        let coverage = if blocking.is_empty() { coverage } else { Coverage::AnyReplica };

        let mut rules = None;
        let mut external = None;
        if let Some(prometheus) = self.prometheus(cluster) {
            external = prometheus.fetch_external_labels().await?;
            let silenced = AlertIndex::new(&silenced);
            let filter =
                AlertFilter { monitoring: self, external: external.clone(), silences: &silences, silenced };
            rules = prometheus.fetch_alerts(&filter, coverage).await?;
        }

        if let Some(rules) = &mut rules {
            let received = AlertIndex::new(&blocking);
            let external = external.unwrap_or_default();
            rules.firing.retain(|alert| !received.contains(&alert.labels, &external));
            blocking.append(&mut rules.firing);
        }

        if blocking.is_empty() {
            match (rules, alertmanager) {
                (Some(rules), _) => rules.incomplete.map_or(Ok(()), Err)?,
                (None, Some(alertmanager)) => alertmanager.ensure_warmed_up(coverage).await?,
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
