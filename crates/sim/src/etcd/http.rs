//! Serves a member's health checks and metrics over plain HTTP, as etcd does on 127.0.0.1:2381.
//!
//! Sources: etcd `server/etcdserver/api/etcdhttp/health.go` (checks and messages), and `metrics.go` in the
//! packages that define each metric.

use std::convert::Infallible;
use std::fmt::Write as _;

use axum::body::Body;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use super::Ensemble;
use crate::wire::Socket;
use pitstop_etcd_api::AlarmType;

/// The age of a process that has not been restarted.
const INITIAL_UPTIME: std::time::Duration = std::time::Duration::from_hours(9 * 24);

/// Serves one connection to the member on `node` until it closes.
pub async fn serve(stream: impl Socket, ensemble: Ensemble, node: String) {
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let ensemble = ensemble.clone();
        let node = node.clone();
        async move {
            let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
            let (status, text) = respond(&ensemble, &node, path).await;
            let mut response = http::Response::new(Body::from(text));
            *response.status_mut() = http::StatusCode::from_u16(status).unwrap_or_default();
            Ok::<_, Infallible>(response)
        }
    });

    let server = hyper_util::server::conn::auto::Builder::new(hyper_util::rt::TokioExecutor::new());
    // Ignore the error that an abrupt client disconnect causes.
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}

/// Returns the status code and body for `path`. Never completes if the member is hung.
pub async fn respond(ensemble: &Ensemble, node: &str, path: &str) -> (u16, String) {
    if ensemble.is_hung(node) {
        std::future::pending::<()>().await;
    }

    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let has_alarm = |alarm| ensemble.has_alarm(alarm);
    let checks: Vec<(&str, bool)> = match path {
        "/metrics" => return (200, render_metrics(ensemble, node)),
        "/livez" => vec![("serializable_read", true)],
        "/readyz" => vec![
            ("data_corruption", !has_alarm(AlarmType::Corrupt)),
            ("serializable_read", true),
            ("linearizable_read", ensemble.wait_until_serving().await),
        ],
        "/health" => return health_response(ensemble).await,
        _ => return (404, "404 page not found\n".to_owned()),
    };

    let is_healthy = checks.iter().all(|(_, passed)| *passed);
    let mut text = String::new();
    if query.contains("verbose") || !is_healthy {
        for (name, passed) in checks {
            text +=
                &if passed { format!("[+]{name} ok\n") } else { format!("[-]{name} failed: unhealthy\n") };
        }
    }

    text.push_str(if is_healthy { "ok\n" } else { "health check failed\n" });
    (if is_healthy { 200 } else { 503 }, text)
}

async fn health_response(ensemble: &Ensemble) -> (u16, String) {
    let reason = if ensemble.has_alarm(AlarmType::Corrupt) {
        "ALARM CORRUPT"
    } else if ensemble.has_alarm(AlarmType::Nospace) {
        "ALARM NOSPACE"
    } else if ensemble.wait_until_serving().await {
        ""
    } else {
        "RAFT NO LEADER"
    };
    let is_healthy = reason.is_empty();
    (if is_healthy { 200 } else { 503 }, format!("{{\"health\":\"{is_healthy}\",\"reason\":\"{reason}\"}}"))
}

/// Returns the metrics with a `Date` header from the same clock as the start time among them.
pub(super) fn dated_metrics(ensemble: &Ensemble, node: &str) -> ([(http::HeaderName, String); 1], String) {
    let date = crate::entropy::now().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    ([(http::header::DATE, date)], render_metrics(ensemble, node))
}

fn render_metrics(ensemble: &Ensemble, node: &str) -> String {
    let state = ensemble.lock();
    let spec = ensemble.spec();
    let now = Instant::now();
    let Some(index) = state.position(node) else { return String::new() };

    let member = &state.members[index];
    let mut text = format!(
        "# TYPE etcd_server_id gauge\netcd_server_id{{server_id=\"{:x}\"}} 1\netcd_server_version{{server_version=\"{}\"}} 1\n",
        member.id,
        ensemble.version()
    );
    for peer in state.current_members().filter(|peer| peer.id != member.id && !peer.faults.unstarted) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "etcd_network_peer_sent_bytes_total{{To=\"{:x}\"}} 1.048576e+06", peer.id);
    }

    let uptime = member.started.map_or(INITIAL_UPTIME, |started| now - started);
    let started = crate::entropy::now().as_duration().as_secs_f64() - uptime.as_secs_f64();
    let _ = writeln!(text, "process_start_time_seconds {started:e}");
    let samples = [
        ("etcd_debugging_mvcc_current_revision", u64::try_from(state.revision(index, now)).unwrap_or(0)),
        ("etcd_mvcc_db_total_size_in_bytes", member.db_size),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", state.in_use(index)),
        ("etcd_server_has_leader", u64::from(state.leader.is_some())),
        ("etcd_server_is_leader", u64::from(state.leader == Some(index))),
        ("etcd_server_is_learner", u64::from(member.faults.learner)),
        ("etcd_server_proposals_applied_total", state.applied(index, now)),
        ("etcd_server_proposals_committed_total", state.member_committed(index, now)),
        ("etcd_server_quota_backend_bytes", spec.quota_kib * 1024),
    ];

    for (name, value) in samples {
        let _ = writeln!(text, "{name} {value}");
    }
    text
}
