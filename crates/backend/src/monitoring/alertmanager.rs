//! Reads alerts from Alertmanager, and manages the silences of a run through API v2.

use super::matcher::Term;
use super::{Alert, Coverage, Endpoint, Labels, Matchers, Monitoring, SilenceRule};
use crate::clock::{ago, now, rfc3339, rfc3339_micro};
use crate::{Cluster, Error, Result};
use futures::FutureExt;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pitstop_domain::base::time::format_age;
use pitstop_domain::{Change, NodeName, NodeRow, Permit, RunId, Stamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const READ_ALERTS: &str = "read alerts from";
/// The `createdBy` field of pitstop's silences.
const CREATOR: &str = "pitstop";
/// Alertmanager does not store alerts, and Prometheus resends them about once a minute.
const WARM_UP: Duration = Duration::from_secs(90);
/// A new silence starts this far in the past, so that it is active even if the server's clock is behind.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(5);

/// A client for the Alertmanager API.
pub struct Alertmanager<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) cluster: &'a Cluster,
}

/// A silence, either as stored or as it is to be created.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Silence {
    /// Empty until the silence is created.
    pub id: String,
    matchers: Vec<SilenceMatcher>,
    starts_at: String,
    ends_at: String,
    created_by: String,
    comment: String,
    status: Status,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SilenceMatcher {
    name: String,
    value: String,
    is_regex: bool,
    /// Absent before Alertmanager 0.22.
    #[serde(default = "is_equal_by_default")]
    is_equal: bool,
}

fn is_equal_by_default() -> bool {
    true
}

impl From<Term> for SilenceMatcher {
    fn from(term: Term) -> Self {
        Self { name: term.label, value: term.value, is_regex: term.is_regex, is_equal: !term.is_negated }
    }
}

impl From<&SilenceMatcher> for Term {
    fn from(matcher: &SilenceMatcher) -> Self {
        let label = matcher.name.clone();
        let value = matcher.value.clone();
        Self { label, value, is_regex: matcher.is_regex, is_negated: !matcher.is_equal }
    }
}

/// What Alertmanager knows about the alerts that would block maintenance.
#[derive(Default)]
pub(super) struct ReceivedAlerts {
    pub(super) blocking: Vec<Alert>,
    /// The alerts that someone other than pitstop has silenced.
    pub(super) silenced: Vec<Alert>,
    /// The matchers of those people's active silences.
    pub(super) silences: Vec<Matchers>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServerStatus {
    /// The time of the start.
    uptime: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    state: String,
    silenced_by: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AlertWire {
    labels: Labels,
    starts_at: String,
    status: Status,
}

impl Silence {
    /// Returns the silences that cover the alerts of one node: one for the label `node` and one for
    /// `instance`.
    pub fn for_node(row: &NodeRow, run: &RunId, holder: &str) -> [Self; 2] {
        let name = row.name.as_str();
        let hosts = std::iter::once(name).chain(row.address.as_deref());
        let hosts = hosts.map(|host| if host.contains(':') { format!("[{host}]") } else { host.to_owned() });
        let hosts: Vec<String> = hosts.map(|host| regex::escape(&host)).collect();
        let instance = format!("({})(:[0-9]+)?", hosts.join("|"));
        [("node", name.to_owned(), false), ("instance", instance, true)].map(|(label, value, is_regex)| {
            Self::new(
                vec![Term { label: label.to_owned(), value, is_regex, is_negated: false }],
                row,
                run,
                holder,
            )
        })
    }

    /// Returns the silence that `rule` describes for one node, or `None` if it needs an address and the node
    /// has none.
    pub fn for_rule(rule: &SilenceRule, row: &NodeRow, run: &RunId, holder: &str) -> Option<Self> {
        Some(Self::new(rule.expand(row.name.as_str(), row.address.as_deref())?, row, run, holder))
    }

    fn new(terms: Vec<Term>, row: &NodeRow, run: &RunId, holder: &str) -> Self {
        Self {
            matchers: terms.into_iter().map(SilenceMatcher::from).collect(),
            starts_at: rfc3339(ago(CLOCK_TOLERANCE)),
            created_by: CREATOR.to_owned(),
            comment: format!("Maintenance of {} by {holder}, run {run}", row.name),
            ..Self::default()
        }
    }

    /// Returns whether both silences cover the same alerts.
    pub fn has_same_matchers(&self, other: &Self) -> bool {
        let includes = |a: &Self, b: &Self| b.matchers.iter().all(|matcher| a.matchers.contains(matcher));
        includes(self, other) && includes(other, self)
    }

    /// Returns `None` if the matchers cannot be evaluated here, in which case the silence excuses no pending
    /// alert.
    fn compile(&self) -> Option<Matchers> {
        let terms: Vec<Term> = self.matchers.iter().map(Term::from).collect();
        Matchers::compile("", &terms, Matchers::MAX_MEMORY).ok().filter(|_| !terms.is_empty())
    }

    pub fn is_expired(&self) -> bool {
        self.status.state == "expired"
    }

    /// Returns when the silence ends or ended.
    pub fn end(&self) -> Option<Stamp> {
        Stamp::parse(&self.ends_at)
    }
}

impl Alertmanager<'_> {
    async fn list_silences(&self) -> Result<Vec<Silence>> {
        self.endpoint.get(self.cluster, "list silences at", "/api/v2/silences").await
    }

    /// Lists the silences that any process has created for `run`, including expired ones.
    pub async fn list_silences_of(&self, run: &RunId) -> Result<Vec<Silence>> {
        let mut all = self.list_silences().await?;
        let suffix = format!(", run {run}");
        all.retain(|silence| silence.created_by == CREATOR && silence.comment.ends_with(&suffix));
        Ok(all)
    }

    /// Creates or extends a silence of `node` so that it lasts until `end`. Returns its ID, which may be a
    /// new one.
    pub async fn put_silence(
        &self,
        permit: &Permit,
        node: &NodeName,
        silence: &Silence,
        end: Stamp,
    ) -> Result<String> {
        const OP: &str = "create a silence at";

        permit.check(&Change::Silence(node.clone()))?;
        let mut body = json!({
            "matchers": silence.matchers, "startsAt": silence.starts_at, "endsAt": rfc3339_micro(end),
            "createdBy": silence.created_by, "comment": silence.comment,
        });
        if !silence.id.is_empty() {
            body["id"] = json!(silence.id);
        }

        let response =
            self.endpoint.send(self.cluster, OP, Method::POST, "/api/v2/silences", Some(&body)).await?;
        let response: Value = self.endpoint.decode(OP, &response)?;
        let id = response["silenceID"].as_str().map(str::to_owned);
        id.ok_or_else(|| Error::unexpected(OP, &self.endpoint.address, "the response has no silence ID"))
    }

    /// Ends a silence of `node` now.
    pub async fn expire_silence(&self, permit: &Permit, node: &NodeName, silence: &Silence) -> Result<()> {
        permit.check(&Change::Unsilence(node.clone()))?;
        let path = format!("/api/v2/silence/{}", utf8_percent_encode(&silence.id, NON_ALPHANUMERIC));
        self.endpoint.send(self.cluster, "end a silence at", Method::DELETE, &path, None).await.map(drop)
    }

    /// Fetches the firing alerts that `monitoring` blocks on, and the silences that excuse alerts.
    pub(super) async fn fetch_alerts(
        &self,
        monitoring: &Monitoring,
        coverage: Coverage,
    ) -> Result<ReceivedAlerts> {
        // Without the list no alert is excused, which matters only if one would block.
        let listed = self.list_silences().await;
        let mut foreign = listed.as_ref().map_or_else(|_| Vec::new(), |all| all.iter().collect());
        foreign.retain(|silence| silence.created_by != CREATOR && silence.status.state == "active");

        let ids: BTreeSet<&String> = foreign.iter().map(|silence| &silence.id).collect();
        let read = || async {
            let alerts: Vec<AlertWire> =
                self.endpoint.get(self.cluster, READ_ALERTS, "/api/v2/alerts").await?;
            let mut received = ReceivedAlerts::default();
            for AlertWire { labels, starts_at, status } in alerts {
                let silenced_by = status.silenced_by.unwrap_or_default();
                let since = Stamp::parse(&starts_at);
                if silenced_by.iter().any(|id| ids.contains(id)) {
                    received.silenced.push(Alert { labels, since });
                } else if monitoring.blocks(&labels) {
                    if let (Err(error), false) = (&listed, silenced_by.is_empty()) {
                        return Err(error.clone());
                    }
                    received.blocking.push(Alert { labels, since });
                }
            }
            Ok(received)
        };

        let is_clear = |received: &ReceivedAlerts| received.blocking.is_empty();
        let received = coverage.read(&|| read().boxed(), &|| self.fetch_start().boxed(), is_clear).await?;
        Ok(ReceivedAlerts {
            silences: foreign.iter().filter_map(|silence| silence.compile()).collect(),
            ..received
        })
    }

    async fn fetch_start(&self) -> Result<Option<Stamp>> {
        let status: ServerStatus = self.endpoint.get(self.cluster, READ_ALERTS, "/api/v2/status").await?;
        Ok(Stamp::parse(&status.uptime))
    }

    /// Fails if a replica started so recently that it may not have received the firing alerts.
    pub(super) async fn ensure_warmed_up(&self, coverage: Coverage) -> Result<()> {
        let starts = coverage.survey(&|| self.fetch_start().boxed()).await?;
        let age = starts.latest().map(|started| now().since(started));
        let Some(age) = age.filter(|age| *age < WARM_UP) else { return Ok(()) };
        let message = format!("it started {} ago and may not have received all alerts", format_age(age));
        Err(Error::unexpected(READ_ALERTS, &self.endpoint.address, message))
    }
}
