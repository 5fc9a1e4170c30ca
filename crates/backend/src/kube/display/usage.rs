//! Reads the CPU and memory usage of nodes from the metrics API.

use crate::Result;
use crate::clock::now;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::client::shapes::Items;
use crate::kube::client::transport::decode;
use crate::kube::rows::UsageWire;
use pitstop_domain::FailureKind;
use pitstop_domain::cluster::usage::{NodeUsage, POLL_INTERVAL};

impl Cluster {
    /// Lists the usage of the nodes that have a recent sample, sorted by name. Fails if no node has one.
    pub async fn fetch_node_usage(&self) -> Result<Vec<NodeUsage>> {
        // The API server only proxies this request, so a slow response is no reason to switch to another
        // server.
        let url = "/apis/metrics.k8s.io/v1beta1/nodes".to_owned();
        let mut request = ApiRequest::list("list node metrics", url).with_fixed_timeout(POLL_INTERVAL);
        request.hedge_delay = None;

        let response = self.inner.execute(&request).await.map_err(|error| match error.code {
            Some(404) => request.error(error.kind, "the metrics API is not installed").with_code(404),
            Some(503) => request.error(error.kind, "the metrics API is unavailable"),
            _ => error,
        })?;
        let server_time = response.date.unwrap_or_else(now);
        let list: Items<UsageWire> = decode(&request, &response.body)?;
        let mut nodes: Vec<_> =
            list.items.into_iter().filter_map(|item| item.into_usage(server_time)).collect();
        if nodes.is_empty() {
            return Err(request.error(FailureKind::NotFound, "the metrics API has no recent samples"));
        }

        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        Ok(nodes)
    }
}

#[cfg(test)]
mod tests {
    use crate::kube::client::testing::{json_response, mock_cluster};
    use serde_json::{Value, json};

    async fn fetch(items: Value) -> Result<Vec<(String, u64, u64)>, String> {
        let (cluster, _) = mock_cluster(move |_| {
            let mut response = json_response(200, &json!({ "items": items.clone() }));
            response.headers_mut().insert("date", "Fri, 02 Jan 2026 03:10:00 GMT".parse().unwrap());
            async move { response }
        });
        let nodes = cluster.fetch_node_usage().await.map_err(|error| error.message)?;
        Ok(nodes.into_iter().map(|usage| (usage.node.to_string(), usage.cpu_milli, usage.memory)).collect())
    }

    #[tokio::test]
    async fn discards_old_and_incomplete_samples() {
        let sample = |name: &str, time: &str, usage: Value| json!({"metadata": {"name": name}, "timestamp": format!("2026-01-02T{time}Z"), "usage": usage});
        let usage = || json!({"cpu": "250000001n", "memory": "2048Ki"});
        let old = sample("old", "03:07:00", usage());
        let items = json!([
            sample("b", "03:09:50", usage()),
            old,
            sample("partial", "03:09:50", json!({"cpu": "1"})),
            sample("a", "03:09:00", json!({"cpu": "2", "memory": "1Gi"})),
        ]);
        assert_eq!(fetch(items).await, Ok(vec![("a".into(), 2000, 1 << 30), ("b".into(), 251, 2 << 20)]));
        assert_eq!(fetch(json!([old])).await, Err("the metrics API has no recent samples".into()));
    }
}
