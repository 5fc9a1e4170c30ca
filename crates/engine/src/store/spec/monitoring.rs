//! The monitoring settings of a specification, and how a resume merges them with the local ones.

use super::Safeguard;
use super::health::HealthMerge;
use pitstop_backend::monitoring::{Endpoint, Matchers, Monitoring, SilenceRule};
use pitstop_domain::base::text::prefixed;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const KEY: &str = "[cluster.CONTEXT.monitoring]";
/// The limits for stored matchers that are not configured locally, because a regular expression can compile
/// to megabytes.
const MAX_FOREIGN_ENTRIES: usize = 100;
const MAX_FOREIGN_MEMORY: usize = 16 << 20;

/// The monitoring settings that a run was started with.
///
/// Matchers remain text until a resume needs them. Reading a journal therefore compiles nothing, and succeeds
/// even if it has a matcher that an earlier version accepted by mistake.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredMonitoring {
    prometheus: Option<Endpoint>,
    alertmanager: Option<Endpoint>,
    block_on: Vec<String>,
    ignore: Vec<String>,
    /// Whether the default silences apply. It is unset if there are rules, so that a version without rules
    /// silences nothing.
    silence: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silence_rules: Vec<String>,
    #[serde(rename = "timeout_seconds", with = "pitstop_domain::base::time::seconds")]
    pub(crate) timeout: Duration,
}

fn texts(list: &[impl ToString]) -> Vec<String> {
    list.iter().map(ToString::to_string).collect()
}

fn endpoint_item(name: &str, endpoint: &Endpoint) -> String {
    format!("{name}: {}", endpoint.address)
}

/// Parses the entries of a stored list.
fn parse_all<T>(texts: &[String], parse: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    if texts.len() > MAX_FOREIGN_ENTRIES {
        return Err(format!("it has more than {MAX_FOREIGN_ENTRIES} entries"));
    }
    texts.iter().map(|text| parse(text)).collect()
}

impl StoredMonitoring {
    pub(crate) fn new(monitoring: &Monitoring) -> Self {
        Self {
            prometheus: monitoring.prometheus.clone(),
            alertmanager: monitoring.alertmanager.clone(),
            block_on: texts(&monitoring.block_on),
            ignore: texts(&monitoring.ignore),
            silence: monitoring.silence && monitoring.silence_rules.is_empty(),
            silence_rules: texts(&monitoring.silence_rules),
            timeout: monitoring.timeout,
        }
    }

    fn alerts_item(&self) -> Option<String> {
        let ignore = (!self.ignore.is_empty()).then(|| self.ignore.join(" or "));
        let item =
            format!("blocking alerts: {}{}", self.block_on.join(" or "), prefixed(", except ", ignore));
        (!self.block_on.is_empty()).then_some(item)
    }

    fn silence_item(&self) -> Option<String> {
        if self.silence_rules.is_empty() {
            return self.silence.then(|| "silencing the alerts of each node under maintenance".to_owned());
        }
        Some(format!("silencing the alerts that match {}", self.silence_rules.join(" or ")))
    }

    /// Lists the blocking alerts and the silencing.
    pub(crate) fn safeguards(&self) -> impl Iterator<Item = Safeguard> {
        let silence = if self.silence { Some("true".to_owned()) } else { self.silence_item() };
        let alerts = self.alerts_item().map(|item| Safeguard::new("alert check", KEY, item));
        alerts.into_iter().chain(silence.map(|value| Safeguard::new("silencing of alerts", KEY, value)))
    }

    /// Returns settings that yield the same plan, which depends only on whether any alerts block and for how
    /// long.
    pub(crate) fn for_planning(&self) -> Monitoring {
        let any = Matchers::parse(r#"alertname!="""#, 0).ok().filter(|_| !self.block_on.is_empty());
        Monitoring { block_on: any.into_iter().collect(), timeout: self.timeout, ..Monitoring::default() }
    }

    /// Applies the run's values to `local`. See [`HealthSpec::merge`](super::health::HealthSpec::merge) for
    /// `is_own`.
    pub(crate) fn merge(&self, local: &mut Monitoring, is_own: bool, merge: &mut HealthMerge) {
        let configured = Self::new(local);
        for (name, stored, local) in [
            ("Prometheus", &self.prometheus, &mut local.prometheus),
            ("Alertmanager", &self.alertmanager, &mut local.alertmanager),
        ] {
            let Some(stored) = stored else { continue };
            let item = endpoint_item(name, stored);
            let is_local = local.as_ref().is_some_and(|local| local.address == stored.address);
            if !is_local && !is_own && (stored.token_file.is_some() || stored.ca.is_some()) {
                merge.missing.push(format!("{item}; it needs a token or CA file, so set {KEY}"));
            } else if !is_local {
                merge.ignored.extend(local.replace(stored.clone()).map(|local| endpoint_item(name, &local)));
            }
            merge.required.push((item, is_local));
        }
        self.merge_alerts(local, &configured, merge);
        self.merge_silence(local, &configured, merge);
    }

    fn merge_alerts(&self, local: &mut Monitoring, configured: &Self, merge: &mut HealthMerge) {
        let Some(item) = self.alerts_item() else { return };
        local.timeout = self.timeout;
        if (&self.block_on, &self.ignore) == (&configured.block_on, &configured.ignore) {
            return merge.required.push((item, true));
        }

        let share = MAX_FOREIGN_MEMORY / (self.block_on.len() + self.ignore.len());
        let parse = |list| parse_all(list, |text| Matchers::parse(text, share.min(Matchers::MAX_MEMORY)));
        match (parse(&self.block_on), parse(&self.ignore), configured.alerts_item()) {
            (Ok(block_on), Ok(ignore), _) => {
                // An alert that has been made blocking since then blocks too.
                local.block_on.retain(|added| !self.block_on.contains(&added.to_string()));
                local.block_on.extend(block_on);
                local.ignore = ignore;
                for added in configured.ignore.iter().filter(|it| !self.ignore.contains(it)) {
                    merge.ignored.push(format!("the exception for the alerts {added}"));
                }
                merge.required.push((item, false));
            }
            (Err(reason), _, corrected) | (_, Err(reason), corrected) => match corrected {
                Some(corrected) => {
                    merge
                        .notes
                        .push(format!("using the local {corrected}; the run's cannot be used ({reason})"));
                }
                None => merge.missing.push(format!("blocking alerts ({reason}); set block_on in {KEY}")),
            },
        }
    }

    fn merge_silence(&self, local: &mut Monitoring, configured: &Self, merge: &mut HealthMerge) {
        let Some(item) = self.silence_item() else { return };
        if local.silence && self.silence_rules == configured.silence_rules {
            return merge.required.push((item, true));
        }
        match parse_all(&self.silence_rules, |text| SilenceRule::try_from(text.to_owned())) {
            Ok(rules) => {
                local.silence = true;
                local.silence_rules = rules;
                merge.ignored.extend(configured.silence_item());
                merge.required.push((item, false));
            }
            Err(reason) => merge.missing.push(format!("silences ({reason}); abort the run")),
        }
    }
}
