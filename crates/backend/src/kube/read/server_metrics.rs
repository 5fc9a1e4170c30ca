//! Reads the metrics of every API server.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::client::transport::ApiResponse;
use std::collections::BTreeMap;
use std::time::Duration;

const METRICS_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Returns how many evictions each API server has refused since it started. No object records a refusal.
    pub async fn count_refused_evictions(&self) -> Result<BTreeMap<String, u64>> {
        Ok(self.read_server_metrics(parse_refused_evictions).await?.0)
    }

    /// Returns what `parse` finds in the metrics of each API server, by the server's start time, and the number of
    /// servers that could not be queried.
    ///
    /// Each server only counts its own requests since it started. Behind a load balancer, new connections are
    /// used to reach the other servers.
    pub(super) async fn read_server_metrics<T>(
        &self,
        parse: fn(&str) -> T,
    ) -> Result<(BTreeMap<String, T>, usize)> {
        let request = ApiRequest::get("read API server metrics", "", "/metrics".to_owned())
            .with_fixed_timeout(METRICS_TIMEOUT);
        let count = self.discover_endpoints().await.map_or(1, |listed| listed.len().max(1));
        let inner = &self.inner;

        let mut by_server = BTreeMap::new();
        let mut record = |response: ApiResponse| {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            let start = text.lines().find(|line| line.starts_with("process_start_time_seconds"));
            by_server.insert(start.unwrap_or_default().to_owned(), parse(&text));
            by_server.len() >= count
        };

        let mut is_complete = record(inner.execute(&request).await?);
        for route in inner.routes.reachable().await {
            is_complete |= !is_complete && inner.execute_on(&request, &route).await.is_ok_and(&mut record);
        }
        for _ in 0..count * 2 {
            is_complete |=
                !is_complete && inner.execute_on_new_connection(&request).await.is_ok_and(&mut record);
        }

        let unreached = count.saturating_sub(by_server.len());
        Ok((by_server, unreached))
    }
}

fn parse_refused_evictions(metrics: &str) -> u64 {
    const LABELS: [&str; 3] = [r#"subresource="eviction""#, r#"code="429""#, r#"dry_run="""#];
    let series =
        metrics.lines().filter_map(|line| line.strip_prefix("apiserver_request_total{")?.split_once('}'));
    let refusals = series.filter(|(labels, _)| LABELS.iter().all(|label| labels.contains(label)));
    refusals.filter_map(|(_, value)| value.trim().parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::parse_refused_evictions;

    #[test]
    fn counts_neither_dry_runs_nor_accepted_evictions() {
        let metrics = r#"apiserver_request_total{code="429",dry_run="",resource="pods",subresource="eviction"} 7
apiserver_request_total{code="429",dry_run="All",resource="pods",subresource="eviction"} 20
apiserver_request_total{code="201",dry_run="",resource="pods",subresource="eviction"} 300
apiserver_request_total{code="429",dry_run="",resource="pods",subresource=""} 4000"#;
        assert_eq!(parse_refused_evictions(metrics), 7);
    }
}
