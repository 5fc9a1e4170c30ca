//! Parses an etcd member's metrics and health responses.
//!
//! The names come from etcd's `server/etcdserver/metrics.go`, `server/storage/mvcc/metrics.go` and
//! `etcdhttp/health.go`.

use pitstop_domain::base::text::sanitize;
use pitstop_domain::{MemberStatus, Stamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// The state of one member as reported by its health port.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct MemberMetrics {
    pub(super) id: Option<u64>,
    pub(super) has_leader: bool,
    pub(super) is_leader: bool,
    pub(super) is_learner: bool,
    version: String,
    db_size: u64,
    db_in_use: u64,
    pub(super) quota: Option<u64>,
    /// Active alarms, in the format of `Status.errors`.
    alarms: Vec<String>,
    committed: u64,
    applied: u64,
    revision: u64,
    /// The IDs of the peers that appear in the member's network metrics.
    pub(super) peers: BTreeSet<u64>,
    /// The problems reported by `/health` and `/readyz`.
    pub(super) problems: Vec<String>,
}

impl MemberMetrics {
    /// Parses metrics in the Prometheus text format, ignoring unknown lines.
    pub(super) fn parse(text: &str) -> Self {
        let mut metrics = Self::default();
        for line in text.lines().filter(|line| line.starts_with("etcd_")) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            metrics.apply_sample(name, labels.trim_end_matches('}'), value);
        }
        metrics
    }

    fn apply_sample(&mut self, name: &str, labels: &str, value: f64) {
        let is_set = value > 0.0;
        match name {
            "etcd_server_id" => self.id = label_value(labels, "server_id").and_then(parse_member_id),
            "etcd_server_has_leader" => self.has_leader = is_set,
            "etcd_server_is_leader" => self.is_leader = is_set,
            "etcd_server_is_learner" => self.is_learner = is_set,
            "etcd_server_version" => {
                self.version = sanitize(label_value(labels, "server_version").unwrap_or_default());
            }
            "etcd_mvcc_db_total_size_in_bytes" => self.db_size = to_count(value),
            "etcd_mvcc_db_total_size_in_use_in_bytes" => self.db_in_use = to_count(value),
            "etcd_server_quota_backend_bytes" => {
                self.quota = Some(to_count(value)).filter(|quota| *quota > 0);
            }
            "etcd_server_proposals_committed_total" => self.committed = to_count(value),
            "etcd_server_proposals_applied_total" => self.applied = to_count(value),
            "etcd_debugging_mvcc_current_revision" => self.revision = to_count(value),
            "etcd_network_peer_sent_bytes_total" => {
                self.peers.extend(label_value(labels, "To").and_then(parse_member_id));
            }
            "etcd_network_active_peers" => {
                self.peers.extend(label_value(labels, "Remote").and_then(parse_member_id));
            }
            _ => {}
        }
    }

    /// Records any problem in a `/health` response such as `{"health":"false","reason":"ALARM NOSPACE"}`.
    pub(super) fn parse_health_response(&mut self, status: u16, body: &str) {
        let json: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
        if status == 200 && json["health"] == "true" {
            return;
        }
        let reason = sanitize(json["reason"].as_str().unwrap_or_default());
        self.alarms.extend(reason.strip_prefix("ALARM ").map(|alarm| format!("alarm:{alarm}")));
        self.problems.push(match reason.strip_prefix("ALARM ") {
            Some(alarm) => format!("alarm {alarm}"),
            None if reason.is_empty() => format!("its health port returned HTTP {status}"),
            None => format!("its health port reports {}", reason.to_lowercase()),
        });
    }

    /// Records the failed checks in a `/readyz?verbose` response. A 404 from a server without that endpoint
    /// is ignored.
    pub(super) fn parse_readyz_response(&mut self, status: u16, body: &str) {
        if matches!(status, 200 | 404) {
            return;
        }
        let failed = body.lines().filter_map(|line| line.strip_prefix("[-]"));
        let checks: Vec<String> = failed.map(|line| sanitize(line.trim())).collect();
        let detail = if checks.is_empty() { status.to_string() } else { checks.join(", ") };
        self.problems.push(format!("is not ready: {detail}"));
    }

    /// Records that the given probe timed out.
    pub(super) fn record_probe_timeout(&mut self, probe: &str) {
        self.problems.push(format!("timed out on its {probe} probe"));
    }

    /// Converts the metrics into a member status. The term is always 0, and so is the leader ID unless this
    /// member leads.
    pub(super) fn to_status(&self, at: Stamp, latency: Duration) -> MemberStatus {
        MemberStatus {
            at,
            latency,
            version: self.version.clone(),
            leader: self.id.filter(|_| self.is_leader).unwrap_or(0),
            term: 0,
            index: self.committed,
            applied: self.applied,
            db_size: self.db_size,
            db_in_use: self.db_in_use,
            quota: self.quota,
            revision: i64::try_from(self.revision).unwrap_or(0),
            errors: self.alarms.clone(),
            downgrading: false,
        }
    }
}

/// Returns the value of one label, such as `To="8e9e05c52164694d"`.
fn label_value<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

fn parse_member_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|id| *id > 0)
}

/// Converts a metric to an integer. Byte and entry counts are exact up to 2^53.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates, and negative is 0")]
fn to_count(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_METRICS: &str = r#"# HELP etcd_server_has_leader Whether or not a leader exists. 1 is existence, 0 is not.
# TYPE etcd_server_has_leader gauge
etcd_debugging_mvcc_current_revision 4711
etcd_mvcc_db_total_size_in_bytes 2.1487616e+07
etcd_mvcc_db_total_size_in_use_in_bytes 1.2e+07
etcd_network_active_peers{Local="8e9e05c52164694d",Remote="91bc3c398fb3c146"} 1
etcd_network_peer_sent_bytes_total{To="fd422379fda50e48"} 2.9
etcd_server_has_leader 1
etcd_server_id{server_id="8e9e05c52164694d"} 1
etcd_server_is_leader 1
etcd_server_is_learner 0
etcd_server_proposals_applied_total 90210
etcd_server_proposals_committed_total 90211
etcd_server_quota_backend_bytes 2.147483648e+09
etcd_server_version{server_version="3.5.30"} 1
go_goroutines 120
"#;

    #[test]
    fn parses_prometheus_metrics() {
        let metrics = MemberMetrics::parse(SAMPLE_METRICS);
        assert_eq!(metrics.id, Some(0x8e9e_05c5_2164_694d));
        assert_eq!((metrics.has_leader, metrics.is_leader, metrics.is_learner), (true, true, false));
        let peers: Vec<String> = metrics.peers.iter().map(|id| format!("{id:x}")).collect();
        assert_eq!(peers, ["91bc3c398fb3c146", "fd422379fda50e48"]);
        let status = metrics.to_status(Stamp(0), Duration::ZERO);
        assert_eq!(
            (status.version.as_str(), status.db_size, status.quota),
            ("3.5.30", 21_487_616, Some(2 << 30))
        );
        assert_eq!((status.index, status.applied, status.revision), (90_211, 90_210, 4711));
        assert_eq!((status.leader, status.term), (0x8e9e_05c5_2164_694d, 0));
        assert_eq!(MemberMetrics::parse("<html>not metrics</html>").id, None);
    }

    #[test]
    fn records_health_and_readiness_problems() {
        let mut metrics = MemberMetrics::parse(SAMPLE_METRICS);
        metrics.parse_health_response(200, r#"{"health":"true","reason":""}"#);
        metrics.parse_readyz_response(404, "404 page not found");
        assert_eq!(metrics.problems, Vec::<String>::new());
        metrics.parse_health_response(503, r#"{"health":"false","reason":"ALARM NOSPACE"}"#);
        metrics.parse_readyz_response(
            503,
            "[+]serializable_read ok\n[-]data_corruption failed: alarm activated: CORRUPT\n",
        );
        let expected = ["alarm NOSPACE", "is not ready: data_corruption failed: alarm activated: CORRUPT"];
        assert_eq!(metrics.problems, expected);
    }
}
