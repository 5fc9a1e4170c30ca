//! Reads alerts from Alertmanager, and manages the silences of a run through API v2.

use super::{Alert, Endpoint, Labels};
use crate::clock::{ago, now, rfc3339, rfc3339_micro};
use crate::{Cluster, Error, Result};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pitstop_domain::time::format_age;
use pitstop_domain::{Change, NodeName, NodeRow, Permit, RunId, Stamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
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
    /// Returns the silences that cover the alerts of one node: one for the label `node` and one for `instance`.
    pub fn for_node(row: &NodeRow, run: &RunId, holder: &str) -> [Self; 2] {
        let name = row.name.as_str();
        let hosts = std::iter::once(name).chain(row.address.as_deref());
        let hosts = hosts.map(|host| if host.contains(':') { format!("[{host}]") } else { host.to_owned() });
        let hosts: Vec<String> = hosts.map(|host| regex::escape(&host)).collect();
        let instance = format!("({})(:[0-9]+)?", hosts.join("|"));
        [("node", name.to_owned(), false), ("instance", instance, true)].map(|(label, value, is_regex)| {
            Self {
                matchers: vec![SilenceMatcher { name: label.to_owned(), value, is_regex }],
                starts_at: rfc3339(ago(CLOCK_TOLERANCE)),
                created_by: CREATOR.to_owned(),
                comment: format!("Maintenance of {name} by {holder}, run {run}"),
                ..Self::default()
            }
        })
    }

    /// Returns whether both silences cover the same alerts.
    pub fn has_same_matchers(&self, other: &Self) -> bool {
        self.matchers == other.matchers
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
        let (mut all, suffix) = (self.list_silences().await?, format!(", run {run}"));
        all.retain(|silence| silence.created_by == CREATOR && silence.comment.ends_with(&suffix));
        Ok(all)
    }

    /// Creates or extends a silence of `node` so that it lasts until `end`. Returns its ID, which may be a new one.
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

    /// Fetches the firing alerts. The second list has those that someone other than pitstop has silenced.
    pub(super) async fn fetch_alerts(&self) -> Result<(Vec<Alert>, Vec<Alert>)> {
        let alerts: Vec<AlertWire> = self.endpoint.get(self.cluster, READ_ALERTS, "/api/v2/alerts").await?;
        let is_silenced = |alert: &AlertWire| alert.status.silenced_by.iter().flatten().next().is_some();
        let mut foreign =
            if alerts.iter().any(is_silenced) { self.list_silences().await? } else { Vec::new() };
        foreign.retain(|silence| silence.created_by != CREATOR && !silence.is_expired());
        let (mut active, mut silenced) = (Vec::new(), Vec::new());
        for AlertWire { labels, starts_at, status } in alerts {
            let mut ids = status.silenced_by.iter().flatten();
            let is_excused = ids.any(|id| foreign.iter().any(|silence| silence.id == *id));
            let list = if is_excused { &mut silenced } else { &mut active };
            list.push(Alert { labels, since: Stamp::parse(&starts_at) });
        }
        Ok((active, silenced))
    }

    /// Fails if the server started so recently that it may not have received the firing alerts.
    pub(super) async fn ensure_warmed_up(&self) -> Result<()> {
        let status: Value = self.endpoint.get(self.cluster, READ_ALERTS, "/api/v2/status").await?;
        let age = status["uptime"].as_str().and_then(Stamp::parse).map(|started| now().since(started));
        let Some(age) = age.filter(|age| *age < WARM_UP) else { return Ok(()) };
        let message = format!("it started {} ago and may not have received all alerts", format_age(age));
        Err(Error::unexpected(READ_ALERTS, &self.endpoint.address, message))
    }
}
