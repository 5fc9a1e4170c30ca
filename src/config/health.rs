//! Health checks (`[[health_check]]`) and the monitoring servers that they use (`[cluster.X.monitoring]`).

use super::probe::matches_context;
use super::{Config, Span};
use crate::backend::monitoring::{Address, Endpoint, Matchers, Monitoring, SilenceRule};
use crate::domain::base::text::sanitize;
use crate::domain::{Failure, FailureKind};
use crate::engine::setup::health_options::{Bounds, HealthCheck};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);
const DEFAULT_COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_TIMEOUT: Duration = Duration::from_hours(24 * 365);

/// A health check and the context globs that it applies to. An empty list matches every context.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawHealthCheck")]
pub struct HealthCheckConfig {
    pub(super) check: HealthCheck,
    pub(super) contexts: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawHealthCheck {
    name: String,
    command: Option<Vec<String>>,
    promql: Option<String>,
    at_most: Option<f64>,
    at_least: Option<f64>,
    timeout: Option<Span>,
    command_timeout: Option<Span>,
    after_drain: Option<bool>,
    #[serde(default)]
    contexts: Vec<String>,
}

fn timeout_or(span: Option<Span>, default: Duration) -> Duration {
    span.map_or(default, |span| span.0.min(MAX_TIMEOUT))
}

impl TryFrom<RawHealthCheck> for HealthCheckConfig {
    type Error = String;

    fn try_from(raw: RawHealthCheck) -> Result<Self, String> {
        let RawHealthCheck { name, at_least, at_most, .. } = raw;
        if name.is_empty() || name.contains('=') || sanitize(name.trim()) != name {
            return Err(format!("invalid health check name {name:?}; use printable characters other than ="));
        }

        let invalid = |reason: &str| Err(format!("health check {name}: {reason}"));
        let bounds = at_least.or(at_most).map(|_| Bounds { at_least, at_most });
        let args = match (raw.command, raw.promql, bounds) {
            (Some(command), None, None) => command,
            (None, Some(query), Some(_)) => vec![query],
            (Some(_), None, Some(_)) => return invalid("at_most and at_least apply only to promql"),
            (None, Some(_), None) => return invalid("promql requires at_most or at_least"),
            _ => return invalid("set either command or promql"),
        };

        if args.first().is_none_or(|first| first.trim().is_empty()) {
            return invalid("the command or query is empty");
        }

        let is_reversed = at_least.zip(at_most).is_some_and(|(least, most)| least > most);
        if is_reversed || at_least.into_iter().chain(at_most).any(|bound| !bound.is_finite()) {
            return invalid("the bounds must be finite, and at_least must not exceed at_most");
        }

        let command_timeout = timeout_or(raw.command_timeout, DEFAULT_COMMAND_TIMEOUT);
        if command_timeout.is_zero() {
            return invalid("command_timeout must not be 0");
        }

        let timeout = timeout_or(raw.timeout, DEFAULT_TIMEOUT);
        let after_drain = raw.after_drain.unwrap_or(true);
        let check = HealthCheck { name, args, bounds, timeout, command_timeout, after_drain };
        Ok(Self { check, contexts: raw.contexts })
    }
}

impl Config {
    /// Returns the global and per-context health checks that apply to `context`. Fails if two have the same
    /// name.
    pub fn health_checks(&self, context: &str) -> Result<Vec<HealthCheck>, Failure> {
        let per_context = self.cluster(context).health_check;
        let mut checks = Vec::<HealthCheck>::new();
        let all = self.health_check.iter().chain(&per_context);
        for HealthCheckConfig { check, .. } in all.filter(|one| matches_context(&one.contexts, context)) {
            if checks.iter().any(|other| other.name == check.name) {
                let message = format!("two health checks for context {context} are named {}", check.name);
                return Err(Failure::new(FailureKind::Local, message).with_hint("rename one of them"));
            }
            checks.push(check.clone());
        }
        Ok(checks)
    }
}

/// Prometheus and Alertmanager settings (`[cluster.X.monitoring]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawMonitoring")]
pub struct MonitoringConfig(pub Monitoring);

impl Default for MonitoringConfig {
    fn default() -> Self {
        Self(Monitoring { timeout: DEFAULT_TIMEOUT, ..Monitoring::default() })
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawMonitoring {
    prometheus: Option<Address>,
    prometheus_token_file: Option<PathBuf>,
    prometheus_ca: Option<PathBuf>,
    alertmanager: Option<Address>,
    alertmanager_token_file: Option<PathBuf>,
    alertmanager_ca: Option<PathBuf>,
    block_on: Vec<Matchers>,
    ignore: Vec<Matchers>,
    silence: RawSilence,
    timeout: Option<Span>,
}

/// `true`, `false` or a list of matchers.
#[derive(Default)]
struct RawSilence {
    is_enabled: bool,
    rules: Vec<SilenceRule>,
}

// An untagged enum would replace the reason why a matcher is invalid with a generic message.
impl<'de> Deserialize<'de> for RawSilence {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SilenceVisitor)
    }
}

struct SilenceVisitor;

impl<'de> Visitor<'de> for SilenceVisitor {
    type Value = RawSilence;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("true, false or a list of matchers")
    }

    fn visit_bool<E>(self, is_enabled: bool) -> Result<RawSilence, E> {
        Ok(RawSilence { is_enabled, rules: Vec::new() })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<RawSilence, A::Error> {
        let rules = Vec::<SilenceRule>::deserialize(SeqAccessDeserializer::new(list))?;
        Ok(RawSilence { is_enabled: !rules.is_empty(), rules })
    }
}

fn endpoint(
    key: &str,
    address: Option<Address>,
    token_file: Option<PathBuf>,
    ca: Option<PathBuf>,
) -> Result<Option<Endpoint>, String> {
    if (token_file.is_some() || ca.is_some()) && address.as_ref().is_none_or(Address::is_service) {
        return Err(format!("{key}_token_file and {key}_ca require {key} to be an http:// or https:// URL"));
    }
    Ok(address.map(|address| Endpoint { address, token_file, ca }))
}

impl TryFrom<RawMonitoring> for MonitoringConfig {
    type Error = String;

    fn try_from(raw: RawMonitoring) -> Result<Self, String> {
        let prometheus =
            endpoint("prometheus", raw.prometheus, raw.prometheus_token_file, raw.prometheus_ca)?;
        let alertmanager =
            endpoint("alertmanager", raw.alertmanager, raw.alertmanager_token_file, raw.alertmanager_ca)?;
        let RawSilence { is_enabled: silence, rules: silence_rules } = raw.silence;
        if silence && alertmanager.is_none() {
            return Err("silence requires alertmanager".to_owned());
        }

        if !raw.block_on.is_empty() && prometheus.is_none() && alertmanager.is_none() {
            return Err("block_on requires prometheus or alertmanager".to_owned());
        }
        if raw.block_on.is_empty() && !raw.ignore.is_empty() {
            return Err("ignore requires block_on, without which no alert blocks a run".to_owned());
        }

        for blocking in &raw.block_on {
            if let Some(ignored) = raw.ignore.iter().find(|ignored| ignored.covers(blocking)) {
                return Err(format!(
                    "block_on entry '{blocking}' never blocks, because ignore has '{ignored}'"
                ));
            }
        }

        let block_on = raw.block_on;
        let ignore = raw.ignore;
        let timeout = timeout_or(raw.timeout, DEFAULT_TIMEOUT);
        Ok(Self(Monitoring { prometheus, alertmanager, block_on, ignore, silence, silence_rules, timeout }))
    }
}

impl MonitoringConfig {
    /// Returns the paths that must be resolved against the configuration directory.
    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let endpoints = self.0.prometheus.iter_mut().chain(&mut self.0.alertmanager);
        endpoints.flat_map(|endpoint| endpoint.token_file.iter_mut().chain(&mut endpoint.ca))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::parse;
    use std::path::Path;

    #[test]
    fn rejects_incomplete_and_contradictory_settings() {
        let check = "[[health_check]]\nname = 'a'\n";
        let monitoring = "[cluster.'*'.monitoring]\n";
        for (table, keys, expected) in [
            (check, "", "either command or promql"),
            (check, "command = []", "is empty"),
            (check, "command = ['true']\nat_most = 0", "only to promql"),
            (check, "promql = 'up'", "requires at_most or at_least"),
            (check, "promql = 'up'\nat_most = nan", "must be finite"),
            (check, "promql = 'up'\nat_most = 0\nat_least = 1", "must not exceed"),
            (monitoring, "silence = true", "requires alertmanager"),
            (monitoring, "block_on = ['a=\"b\"']", "requires prometheus or alertmanager"),
            (monitoring, "block_on = ['critical']", "invalid matcher"),
            (monitoring, "prometheus = 'https://ann:hunter2@host'", "must not contain credentials"),
            (monitoring, "prometheus = 'service://a/b:c'\nprometheus_token_file = 't'", "https:// URL"),
        ] {
            let error = parse(&format!("{table}{keys}"), Path::new("config.toml")).unwrap_err().to_line();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{keys}: {error}");
        }
    }

    #[test]
    fn combines_global_and_per_context_checks() {
        let check = |table: &str, name: &str| format!("[[{table}]]\nname = '{name}'\ncommand = ['true']\n");
        let text = check("health_check", "a")
            + &check("cluster.east.health_check", "b")
            + &check("cluster.west.health_check", "a");
        let config = parse(&text, Path::new("config.toml")).unwrap();
        let count = |context| config.health_checks(context).map(|checks| checks.len()).ok();
        assert_eq!(["north", "east", "west"].map(count), [Some(1), Some(2), None]);
    }
}
