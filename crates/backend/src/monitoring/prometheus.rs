//! Reads queries and alerts from Prometheus, and detects a server that has restarted too recently to be believed.

use super::{Alert, Endpoint, Labels, Monitoring};
use crate::{Cluster, Error, Result};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pitstop_domain::time::format_age;
use pitstop_domain::{FailureKind, Stamp};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

const QUERY: &str = "query Prometheus at";
const READ_ALERTS: &str = "read alerts from";
/// Service discovery reports its first targets within this time.
const MIN_WARM_UP: Duration = Duration::from_secs(10);
/// A server that has no targets after this time is assumed to receive its samples by remote write.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(30);
/// After this time, a server is assumed to have scraped its targets.
const MAX_WARM_UP: Duration = Duration::from_mins(3);

/// A client for the Prometheus HTTP API.
pub struct Prometheus<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) cluster: &'a Cluster,
}

/// One row of a query result.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    pub labels: Labels,
    pub value: f64,
}

/// The blocking alerts according to the alerting rules.
pub(super) struct RuleAlerts {
    pub(super) firing: Vec<Alert>,
    /// Why `firing` may lack some.
    pub(super) incomplete: Option<Error>,
}

#[derive(Deserialize)]
struct Response<T> {
    data: T,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueryData {
    result_type: String,
    result: serde_json::Value,
}

#[derive(Deserialize)]
struct Series {
    #[serde(default)]
    metric: Labels,
    value: (f64, String),
}

#[derive(Deserialize)]
struct RuleGroups {
    groups: Vec<RuleGroup>,
}

#[derive(Deserialize)]
struct RuleGroup {
    /// In seconds.
    #[serde(default)]
    interval: f64,
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    labels: Labels,
    health: String,
    last_error: String,
    last_evaluation: String,
    alerts: Option<Vec<RuleAlert>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RuleAlert {
    labels: Labels,
    state: String,
    active_at: String,
}

/// When a server started, and the current time by its clock.
#[derive(Clone, Copy)]
struct Uptime {
    started: Stamp,
    now: Stamp,
}

impl Prometheus<'_> {
    async fn get<T: DeserializeOwned>(&self, op: &'static str, path: &str) -> Result<T> {
        Ok(self.endpoint.get::<Response<T>>(self.cluster, op, path).await?.data)
    }

    /// Evaluates an instant query. Fails with [`FailureKind::Local`] if the query is invalid.
    ///
    /// Also fails until a restarted server has scraped its targets, because `count(…) or vector(0)` is 0 on an empty disk.
    pub async fn query(&self, query: &str) -> Result<Vec<Sample>> {
        // The uptime is read last, so that a restart between the requests cannot go unnoticed.
        let samples = self.evaluate(query).await?;
        match self.fetch_uptime().await? {
            Some(uptime) => self.ensure_scraped(QUERY, uptime).await.map(|()| samples),
            None => Ok(samples),
        }
    }

    async fn evaluate(&self, query: &str) -> Result<Vec<Sample>> {
        let invalid = |error: Error| Error { kind: FailureKind::Local, ..error }.hint("correct the query");
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        let data = self.get::<QueryData>(QUERY, &path).await;
        let data = data.map_err(|error| if error.code == Some(400) { invalid(error) } else { error })?;
        let unexpected = |reason: String| Error::unexpected(QUERY, &self.endpoint.address, reason);
        let rows = match data.result_type.as_str() {
            "vector" => data.result,
            "scalar" => serde_json::json!([{ "value": data.result }]),
            other => {
                return Err(invalid(unexpected(format!("the result is a {other}, not a vector or scalar"))));
            }
        };
        let rows: Vec<Series> =
            serde_json::from_value(rows).map_err(|error| unexpected(error.to_string()))?;
        let sample =
            |row: Series| Sample { labels: row.metric, value: row.value.1.parse().unwrap_or(f64::NAN) };
        Ok(rows.into_iter().map(sample).collect())
    }

    /// Returns `None` for a compatible server that does not report its start, such as a query frontend.
    async fn fetch_uptime(&self) -> Result<Option<Uptime>> {
        let started = match self.get::<serde_json::Value>(QUERY, "/api/v1/status/runtimeinfo").await {
            Ok(info) => info["startTime"].as_str().and_then(Stamp::parse),
            Err(error) if matches!(error.code, Some(300..=499 | 501)) => None,
            Err(error) => return Err(error),
        };
        let Some(started) = started else { return Ok(None) };
        let time = self.evaluate("time()").await?;
        let now = time.first().map_or(started, |sample| Stamp(0).plus(seconds(sample.value)));
        Ok(Some(Uptime { started, now }))
    }

    async fn ensure_scraped(&self, op: &'static str, uptime: Uptime) -> Result<()> {
        let age = uptime.now.since(uptime.started);
        if age >= MAX_WARM_UP {
            return Ok(());
        }
        let targets: serde_json::Value = self.get(op, "/api/v1/targets?state=active").await?;
        let targets = targets["activeTargets"].as_array().map_or(&[][..], Vec::as_slice);
        let required = if targets.is_empty() { DISCOVERY_LIMIT } else { MIN_WARM_UP };
        if age >= required && targets.iter().all(|target| target["health"] != "unknown") {
            return Ok(());
        }
        let message = format!("it started {} ago and is still collecting its first samples", format_age(age));
        Err(Error::unexpected(op, &self.endpoint.address, message))
    }

    /// Fetches the alerts that block according to `filter`. Returns `None` if the server has no alerting rules.
    pub(super) async fn fetch_alerts(&self, filter: &Monitoring) -> Result<Option<RuleAlerts>> {
        let mut groups = self.get::<RuleGroups>(READ_ALERTS, "/api/v1/rules?type=alert").await?.groups;
        for group in &mut groups {
            group.rules.retain(|rule| rule.kind == "alerting");
        }
        if groups.iter().all(|group| group.rules.is_empty()) {
            return Ok(None);
        }
        let uptime = self.fetch_uptime().await?;
        let (mut firing, mut reason) = (Vec::new(), None);
        for group in &groups {
            for rule in &group.rules {
                let alerts = rule.blocking_alerts("firing", filter);
                firing
                    .extend(alerts.map(|alert| Alert { labels: alert.labels.clone(), since: alert.since() }));
                reason = reason.or_else(|| rule.unreliable_reason(seconds(group.interval), uptime, filter));
            }
        }
        let incomplete = match (reason, uptime) {
            (Some(reason), _) => Some(Error::unexpected(READ_ALERTS, &self.endpoint.address, reason)),
            (None, Some(uptime)) => self.ensure_scraped(READ_ALERTS, uptime).await.err(),
            (None, None) => None,
        };
        Ok(Some(RuleAlerts { firing, incomplete }))
    }
}

impl RuleAlert {
    fn since(&self) -> Option<Stamp> {
        Stamp::parse(&self.active_at)
    }
}

impl Rule {
    fn blocking_alerts(&self, state: &str, filter: &Monitoring) -> impl Iterator<Item = &RuleAlert> {
        self.alerts.iter().flatten().filter(move |alert| alert.state == state && filter.blocks(&alert.labels))
    }

    /// Explains why a rule that can block maintenance might be missing an alert.
    fn unreliable_reason(
        &self,
        interval: Duration,
        uptime: Option<Uptime>,
        filter: &Monitoring,
    ) -> Option<String> {
        let (name, mut fixed) = (&self.name, self.labels.clone());
        fixed.retain(|_, value| !value.contains("{{"));
        fixed.insert("alertname".to_owned(), name.clone());
        if !filter.may_block(&fixed) {
            return None;
        }
        if self.health == "err" {
            return Some(format!("rule {name} cannot be evaluated ({})", self.last_error));
        }
        if self.health != "ok" {
            return Some(format!("rule {name} has not been evaluated yet"));
        }
        // The first evaluation can precede the first scrape.
        let warm = uptime?.started.plus(interval.saturating_mul(2).clamp(MIN_WARM_UP, MAX_WARM_UP));
        if Stamp::parse(&self.last_evaluation).is_some_and(|evaluated| evaluated < warm) {
            return Some(format!("it has just started and has not evaluated rule {name} on complete data"));
        }
        // A restart with an empty disk resets the `for` duration of the alerts that were firing.
        let mut pending = self.blocking_alerts("pending", filter);
        pending.any(|alert| alert.since().is_some_and(|since| since <= warm.plus(interval))).then(|| {
            format!("alert {name} has been pending since the server started, and may have been firing")
        })
    }
}

fn seconds(count: f64) -> Duration {
    Duration::try_from_secs_f64(count).unwrap_or_default()
}
