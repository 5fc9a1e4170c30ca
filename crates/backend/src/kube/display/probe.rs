//! Probes the API's readiness every few seconds.
//!
//! Each probe uses a new connection, so that behind a load balancer every API server is eventually probed,
//! and a stalled one is detected before the watches on it time out.

use crate::Result;
use crate::kube::ClusterInner;
use crate::kube::client::request::ApiRequest;
use pitstop_domain::FailureKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const HEALTHY_INTERVAL: Duration = Duration::from_secs(5);
const FAILING_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

/// Spawns a task that sends the result of each probe until the receiver is dropped.
pub(in crate::kube) fn spawn(inner: &Arc<ClusterInner>) -> mpsc::Receiver<Result<()>> {
    let (tx, rx) = mpsc::channel(1);
    let inner = inner.clone();
    tokio::spawn(async move {
        let probe_loop = async {
            let mut path = "/readyz";
            loop {
                let result = probe_once(&inner, &mut path).await;
                let interval = if result.is_ok() { HEALTHY_INTERVAL } else { FAILING_INTERVAL };
                if tx.send(result).await.is_err() {
                    return;
                }
                tokio::time::sleep(interval).await;
            }
        };

        tokio::select! {
            biased;
            () = tx.closed() => {}
            () = probe_loop => {}
        }
    });
    rx
}

/// Probes `/readyz`. If that is forbidden or missing, switches `path` to `/version`, which every user can
/// read.
async fn probe_once(inner: &ClusterInner, path: &mut &'static str) -> Result<()> {
    let get = |path: &str| {
        ApiRequest::get("reach the API server", "", path.into()).with_fixed_timeout(PROBE_TIMEOUT)
    };
    let mut request = get(path);
    request.close_connection = true;

    let (code, body) = inner.execute_raw(&request).await?;
    match code {
        200..=299 => Ok(()),
        403 | 404 if *path == "/readyz" => {
            *path = "/version";
            inner.execute(&get(path)).await.map(drop)
        }
        // Repeat as a regular request to get the usual error for rejected credentials.
        401 => inner.execute(&request).await.map(drop),
        _ if serves_data(inner).await => Ok(()),
        _ => {
            let failed = failed_checks(&String::from_utf8_lossy(&body));
            let message = if failed.is_empty() {
                format!("returned HTTP {code}")
            } else {
                format!("not ready: {failed}")
            };
            Err(request.error(FailureKind::Unreachable, message).with_code(code))
        }
    }
}

/// One unready server says nothing about the others, and may itself serve most requests. This list needs etcd.
async fn serves_data(inner: &ClusterInner) -> bool {
    let request = ApiRequest::get("reach the API server", "", "/api/v1/nodes".into())
        .query("limit", "1")
        .with_fixed_timeout(FAILING_INTERVAL);
    matches!(inner.execute_raw(&request).await, Ok((200 | 403, _)))
}

/// Returns the names of the failed checks, from the `[-]NAME failed: ...` lines of a `/readyz` response.
fn failed_checks(text: &str) -> String {
    let names =
        text.lines().filter_map(|line| line.strip_prefix("[-]")).filter_map(|line| line.split(' ').next());
    names.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unready_server_is_a_failure_only_if_no_data_can_be_read() {
        use crate::kube::client::testing::{json_response, mock_cluster};

        for (list_code, is_live) in [(200, true), (403, true), (500, false)] {
            let (cluster, _) = mock_cluster(move |request| async move {
                let code = if request.uri.starts_with("/readyz") { 500 } else { list_code };
                json_response(code, &serde_json::json!({}))
            });
            assert_eq!(probe_once(&cluster.inner, &mut "/readyz").await.is_ok(), is_live, "{list_code}");
        }
    }

    #[test]
    fn lists_failed_readyz_checks() {
        let text = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]etcd-readiness failed: reason withheld\nreadyz check failed";
        assert_eq!(failed_checks(text), "etcd, etcd-readiness");
        assert_eq!(failed_checks("Bad Gateway"), "");
    }
}
