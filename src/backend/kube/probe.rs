//! Probes the API's readiness every few seconds.
//!
//! Each probe uses a new connection, so that behind a load balancer every API server is eventually probed, and a
//! stalled one is detected before the watches on it time out.

use super::ClusterInner;
use super::request::ApiRequest;
use crate::backend::error::Error;
use crate::domain::report::FailureKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const CALM: Duration = Duration::from_secs(5);
const ALARMED: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(8);

/// Spawns a task that sends the result of each probe until the receiver is dropped.
pub(super) fn start(inner: &Arc<ClusterInner>) -> mpsc::Receiver<Result<(), Error>> {
    let (to, from) = mpsc::channel(1);
    let inner = inner.clone();
    tokio::spawn(async move {
        let asking = async {
            let mut path = "/readyz";
            loop {
                let answer = ask(&inner, &mut path).await;
                let pause = if answer.is_ok() { CALM } else { ALARMED };
                if to.send(answer).await.is_err() {
                    return;
                }
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            () = to.closed() => {}
            () = asking => {}
        }
    });
    from
}

/// Probes `/readyz`. If that is forbidden or missing, switches `path` to `/version`, which every user can read.
async fn ask(inner: &ClusterInner, path: &mut &'static str) -> Result<(), Error> {
    let mut ask = ApiRequest::get("reach the API", "", (*path).to_owned()).within(LIMIT);
    ask.is_last = true;
    let (code, body) = inner.raw(&ask).await?;
    match code {
        200..=299 => Ok(()),
        403 | 404 if *path == "/readyz" => {
            *path = "/version";
            inner.ask(&ApiRequest::get("reach the API", "", (*path).to_owned()).within(LIMIT)).await.map(drop)
        }
        // Repeat as a regular request to get the usual error for rejected credentials.
        401 => inner.ask(&ask).await.map(drop),
        _ => {
            let failed = failed_checks(&String::from_utf8_lossy(&body));
            let message = if failed.is_empty() {
                format!("it answered {code}")
            } else {
                format!("not ready: {failed}")
            };
            Err(Error::new(FailureKind::Unreachable, ask.op, &ask.target, message).with_code(code))
        }
    }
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

    #[test]
    fn names_what_is_not_ready() {
        let text = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]etcd-readiness failed: reason withheld\nreadyz check failed";
        assert_eq!(failed_checks(text), "etcd, etcd-readiness");
        assert_eq!(failed_checks("Bad Gateway"), "");
    }
}
