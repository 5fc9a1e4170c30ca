//! Reads queries and alerts from Prometheus, and detects a server that has restarted too recently to be
//! believed.

mod rules;

use super::filter::AlertFilter;
use super::{Alert, Coverage, Endpoint, Labels};
use crate::{Cluster, Error, Result};
use futures::{FutureExt, StreamExt};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::time::format_age;
use pitstop_domain::{FailureKind, Stamp};
use rules::{Rule, RuleGroups, RuleState};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::time::Duration;

const QUERY: &str = "query Prometheus at";
const READ_ALERTS: &str = "read alerts from";
/// Service discovery reports its first targets within this time.
const MIN_WARM_UP: Duration = Duration::from_secs(10);
/// A server that has no targets after this time is assumed to receive its samples by remote write.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(30);
/// After this time, a server is assumed to have scraped its targets.
const MAX_WARM_UP: Duration = Duration::from_mins(3);
/// The number of queries of one batch that run at the same time.
const CONCURRENCY: usize = 8;
const MAX_WARNING_CHARS: usize = 200;
/// Prometheus 2 lists remarks on a query's style among its warnings, with this prefix.
const REMARK_PREFIX: &str = "PromQL info:";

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
    /// Prometheus and Thanos report a store that did not respond here, and still return the rest.
    warnings: Option<Vec<String>>,
    /// VictoriaMetrics sets this instead.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueryData<T> {
    result_type: String,
    result: T,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RuntimeInfo {
    start_time: String,
}

#[derive(Deserialize)]
struct LoadedConfig {
    yaml: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    global: GlobalConfig,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GlobalConfig {
    external_labels: Labels,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Targets {
    active_targets: Option<Vec<Target>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Target {
    health: String,
}

#[derive(Deserialize)]
struct Series {
    #[serde(default)]
    metric: Labels,
    value: (f64, String),
}

/// When the youngest replica started, and the current time by the clock of any.
#[derive(Clone, Copy)]
struct Uptime {
    started: Stamp,
    now: Stamp,
}

impl Prometheus<'_> {
    async fn get<T: DeserializeOwned>(&self, op: &'static str, path: &str) -> Result<T> {
        self.decode(op, &self.endpoint.send(self.cluster, op, Method::GET, path, None).await?)
    }

    /// Returns the data of a response. Fails if the server reports that it is incomplete.
    fn decode<T: DeserializeOwned>(&self, op: &'static str, body: &[u8]) -> Result<T> {
        let Response { data, warnings, is_partial } = self.endpoint.decode(op, body)?;
        let warning = warnings.into_iter().flatten().find(|warning| !warning.starts_with(REMARK_PREFIX));
        if warning.is_none() && !is_partial {
            return Ok(data);
        }
        let cause =
            warning.map(|warning| clean(&warning).chars().take(MAX_WARNING_CHARS).collect::<String>());
        let error = Error::unexpected(op, &self.endpoint.address, "the response is incomplete");
        Err(cause.into_iter().fold(error, Error::because))
    }

    /// Evaluates instant queries on every replica, or until `is_clear` rejects a result. Returns one result
    /// for each query, which is an error of kind [`FailureKind::Local`] if the query is invalid.
    ///
    /// Fails until a restarted replica has scraped its targets, because `count(…) or vector(0)` is 0 on an
    /// empty disk.
    pub async fn query(
        &self,
        queries: &[String],
        is_clear: impl Fn(&[Sample]) -> bool + Send + Sync,
    ) -> Result<Vec<Result<Vec<Sample>>>> {
        let read = || {
            let requests: Vec<_> = queries.iter().map(|query| self.evaluate(query).boxed()).collect();
            futures::stream::iter(requests).buffered(CONCURRENCY).collect::<Vec<_>>().map(Ok).boxed()
        };

        let are_clear = |results: &Vec<Result<Vec<Sample>>>| {
            results.iter().all(|result| result.as_ref().is_ok_and(|samples| is_clear(samples)))
        };
        let coverage = Coverage::AllReplicas;
        let results = coverage.read(&read, &|| self.fetch_start().boxed(), are_clear).await?;
        // The uptime is read last, so that a restart between the requests cannot go unnoticed.
        if results.iter().any(Result::is_ok)
            && let Some(uptime) = self.fetch_uptime(coverage).await?
        {
            self.ensure_scraped(QUERY, uptime, coverage).await?;
        }
        Ok(results)
    }

    async fn evaluate(&self, query: &str) -> Result<Vec<Sample>> {
        let invalid = |error: Error| Error { kind: FailureKind::Local, ..error }.hint("correct the query");
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        let body = self.endpoint.send(self.cluster, QUERY, Method::GET, &path, None).await;
        let body = body.map_err(|error| if error.code == Some(400) { invalid(error) } else { error })?;
        let rows = match self.decode::<QueryData<IgnoredAny>>(QUERY, &body)?.result_type.as_str() {
            "vector" => self.decode::<QueryData<Vec<Series>>>(QUERY, &body)?.result,
            "scalar" => vec![Series {
                metric: Labels::new(),
                value: self.decode::<QueryData<_>>(QUERY, &body)?.result,
            }],
            other => {
                let reason = format!("the result is a {other}, not a vector or scalar");
                return Err(invalid(Error::unexpected(QUERY, &self.endpoint.address, reason)));
            }
        };

        let sample =
            |row: Series| Sample { labels: row.metric, value: row.value.1.parse().unwrap_or(f64::NAN) };
        Ok(rows.into_iter().map(sample).collect())
    }

    /// Fetches a status page. Returns `None` for a compatible server that does not have it, such as a query
    /// frontend.
    async fn fetch_status<T: DeserializeOwned>(&self, page: &str) -> Result<Option<T>> {
        let path = format!("/api/v1/status/{page}");
        match self.endpoint.send(self.cluster, QUERY, Method::GET, &path, None).await {
            Ok(body) => {
                Ok(self.endpoint.decode::<Response<T>>(QUERY, &body).ok().map(|response| response.data))
            }
            // HTTP 408 and 429 say nothing about the page.
            Err(error) if matches!(error.code, Some(300..=407 | 409..=428 | 501)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn fetch_start(&self) -> Result<Option<Stamp>> {
        Ok(self
            .fetch_status::<RuntimeInfo>("runtimeinfo")
            .await?
            .and_then(|info| Stamp::parse(&info.start_time)))
    }

    /// Fetches the labels that the server adds to the alerts that it sends.
    pub(super) async fn fetch_external_labels(&self) -> Result<Option<Labels>> {
        let Some(LoadedConfig { yaml }) = self.fetch_status("config").await? else { return Ok(None) };
        // The scrape configurations that follow can be megabytes long.
        let mut lines = yaml.lines().skip_while(|line| !line.starts_with("global:"));
        let global: Vec<&str> =
            lines.next().into_iter().chain(lines.take_while(|line| line.starts_with(' '))).collect();
        Ok(serde_saphyr::from_str::<ConfigFile>(&global.join("\n"))
            .ok()
            .map(|file| file.global.external_labels))
    }

    async fn fetch_uptime(&self, coverage: Coverage) -> Result<Option<Uptime>> {
        let Some(started) = coverage.survey(&|| self.fetch_start().boxed()).await?.latest() else {
            return Ok(None);
        };
        let time = self.evaluate("time()").await?;
        let now = time.first().map_or(started, |sample| Stamp(0).plus(seconds(sample.value)));
        Ok(Some(Uptime { started, now }))
    }

    async fn ensure_scraped(&self, op: &'static str, uptime: Uptime, coverage: Coverage) -> Result<()> {
        let age = uptime.now.since(uptime.started);
        if age >= MAX_WARM_UP {
            return Ok(());
        }

        let has_scraped = || async {
            let targets: Targets = self.get(op, "/api/v1/targets?state=active").await?;
            let targets = targets.active_targets.unwrap_or_default();
            let required = if targets.is_empty() { DISCOVERY_LIMIT } else { MIN_WARM_UP };
            Ok(age >= required && targets.iter().all(|target| target.health != "unknown"))
        };

        if coverage
            .read(&|| has_scraped().boxed(), &|| self.fetch_start().boxed(), |is_done| *is_done)
            .await?
        {
            return Ok(());
        }

        let message = format!("it started {} ago and is still collecting its first samples", format_age(age));
        Err(Error::unexpected(op, &self.endpoint.address, message))
    }

    /// Fetches the rules that can block according to `filter`, each with only its blocking alerts. Returns
    /// `None` if the server has no alerting rules.
    async fn fetch_rules(&self, filter: &AlertFilter<'_>) -> Result<Option<Vec<Rule>>> {
        let groups = self.get::<RuleGroups>(READ_ALERTS, "/api/v1/rules?type=alert").await?.groups;
        let mut rules = Vec::new();
        for group in groups {
            for mut rule in group.rules.into_iter().filter(|rule| rule.kind == "alerting") {
                rule.interval = seconds(group.interval);
                rules.push(rule);
            }
        }
        if rules.is_empty() {
            return Ok(None);
        }

        rules.retain_mut(|rule| {
            let alerts = rule.alerts.get_or_insert_default();
            alerts.retain(|alert| filter.blocks(&alert.labels));
            !alerts.is_empty() || filter.may_block(&rule.fixed_labels())
        });
        Ok(Some(rules))
    }

    /// Fetches the alerts that block according to `filter`. Returns `None` if no replica has alerting rules.
    pub(super) async fn fetch_alerts(
        &self,
        filter: &AlertFilter<'_>,
        coverage: Coverage,
    ) -> Result<Option<RuleAlerts>> {
        let mut firing = Vec::new();
        let mut seen = None::<Vec<RuleState>>;
        let is_clear = |rules: &Option<Vec<Rule>>| {
            if let Some(rules) = rules {
                let alerts = rules.iter().flat_map(|rule| rule.alerts_in("firing"));
                firing
                    .extend(alerts.map(|alert| Alert { labels: alert.labels.clone(), since: alert.since() }));
                seen.get_or_insert_default().extend(rules.iter().map(Rule::state));
            }
            firing.is_empty()
        };
        coverage.read(&|| self.fetch_rules(filter).boxed(), &|| self.fetch_start().boxed(), is_clear).await?;

        let Some(seen) = seen else { return Ok(None) };
        if !firing.is_empty() {
            return Ok(Some(RuleAlerts { firing, incomplete: None }));
        }

        let uptime = self.fetch_uptime(coverage).await?;
        let incomplete = match (seen.iter().find_map(|rule| rule.unreliable_reason(uptime)), uptime) {
            (Some(reason), _) => Some(Error::unexpected(READ_ALERTS, &self.endpoint.address, reason)),
            (None, Some(uptime)) => self.ensure_scraped(READ_ALERTS, uptime, coverage).await.err(),
            (None, None) => None,
        };
        Ok(Some(RuleAlerts { firing, incomplete }))
    }
}

fn seconds(count: f64) -> Duration {
    Duration::try_from_secs_f64(count).unwrap_or_default()
}
