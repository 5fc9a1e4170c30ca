//! Opens streams to pod ports through the API server and the kubelet, without binding a local port.

use super::Cluster;
use super::fault;
use super::request::{ApiRequest, path};
use crate::backend::dial::Stream;
use crate::backend::error::Error;
use crate::backend::pipe::ExplainedStream;
use crate::domain::ids::PodKey;
use crate::domain::report::FailureKind;
use ::kube::Api;
use k8s_openapi::api::core::v1::Pod;
use std::time::Duration;

const OP: &str = "forward a port of";
/// The timeouts of successive attempts. A server that misses the first is probably stalled, and the last allows for a
/// slow link.
const LATE: [Duration; 3] = [Duration::from_millis(1500), Duration::from_secs(3), Duration::from_secs(20)];
/// The RBAC rule for port forwarding. Since Kubernetes 1.35, WebSocket connections also require `create`.
const RULE: &str = "apiGroups: [\"\"], resources: [\"pods/portforward\"], verbs: [\"get\", \"create\"]";

impl Cluster {
    /// Opens a stream to a port of a pod. For a host-network pod, this reaches the host's loopback interface.
    ///
    /// The stream runs through the currently preferred API server and breaks if that server goes down.
    pub async fn forward(&self, pod: &PodKey, port: u16) -> Result<Stream, Error> {
        let route = self.inner.routes.current();
        let (mut client, _) = route.client().await?;
        let late = || Error::new(FailureKind::Timeout, OP, pod.to_string(), "the API server does not answer");
        let mut opened = Err(late());
        for limit in LATE {
            let pods: Api<Pod> = Api::namespaced(client.clone(), &pod.namespace);
            if let Ok(answer) = tokio::time::timeout(limit, pods.portforward(&pod.name, &[port])).await {
                opened = answer.map_err(|error| self.refused(pod, route.address(), &error));
                break;
            }
            // Behind a load balancer, a new connection may reach a different API server than the stalled one.
            client = route.again().await.ok_or_else(late)?;
        }
        let mut forwarder = opened?;
        let lost = || Error::new(FailureKind::Unexpected, OP, pod.to_string(), "no stream was opened");
        let stream = forwarder.take_stream(port).ok_or_else(lost)?;
        let error = forwarder.take_error(port).ok_or_else(lost)?;
        let why = async move { error.await.map(|words| crate::domain::text::clean(words.trim())) };
        Ok(Box::new(ExplainedStream::new(stream, why, Aborted(forwarder))))
    }

    fn refused(&self, pod: &PodKey, server: &str, error: &::kube::Error) -> Error {
        let segments = ["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name, "portforward"];
        let ask = ApiRequest::get(OP, pod.to_string(), path(&segments));
        match error {
            ::kube::Error::Api(status) => {
                let body = serde_json::to_vec(&**status).unwrap_or_default();
                let error = fault::status(&ask, status.code, None, &body, &self.inner.who);
                if error.kind == FailureKind::Forbidden {
                    error.hint(format!("a role must have {RULE}"))
                } else {
                    error
                }
            }
            ::kube::Error::UpgradeConnection(why) => Error::new(
                FailureKind::Refused,
                OP,
                pod.to_string(),
                format!("{server} does not open a WebSocket: {why}"),
            ),
            other => fault::transport(&ask, server, other).0,
        }
    }
}

/// Aborts the port-forward when dropped.
struct Aborted(::kube::api::Portforwarder);

impl Drop for Aborted {
    fn drop(&mut self) {
        self.0.abort();
    }
}
