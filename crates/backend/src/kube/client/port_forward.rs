//! Opens streams to pod ports through the API server and the kubelet, without binding a local port.

use super::api_error;
use super::request::{ApiRequest, core_path};
use crate::kube::Cluster;
use crate::pipe::ExplainedStream;
use crate::{Error, Result, Stream};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use pitstop_domain::{FailureKind, PodKey};
use std::time::Duration;

const OP: &str = "port-forward to";
/// The timeouts of successive attempts. A server that misses the first is probably stalled, and the last
/// allows for a slow link.
const ATTEMPT_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(1500), Duration::from_secs(3), Duration::from_secs(20)];
/// The RBAC rule for port forwarding. Since Kubernetes 1.35, WebSocket connections also require `create`.
const RBAC_RULE: &str = "apiGroups: [\"\"], resources: [\"pods/portforward\"], verbs: [\"get\", \"create\"]";

impl Cluster {
    /// Opens a stream to a port of a pod. For a host-network pod, this reaches the host's loopback interface.
    ///
    /// The stream runs through the currently preferred API server and breaks if that server goes down.
    pub async fn port_forward(&self, pod: &PodKey, port: u16) -> Result<Stream> {
        let route = self.inner.routes.current();
        let (mut client, _) = route.client().await?;
        let timeout_error = || Error::new(FailureKind::Timeout, OP, pod, "the API server is not responding");
        let mut opened = Err(timeout_error());
        for timeout in ATTEMPT_TIMEOUTS {
            let pods: Api<Pod> = Api::namespaced(client.clone(), &pod.namespace);
            if let Ok(result) = tokio::time::timeout(timeout, pods.portforward(&pod.name, &[port])).await {
                opened = result.map_err(|error| self.port_forward_error(pod, route.address(), &error));
                break;
            }
            // Behind a load balancer, a new connection may reach a different API server than the stalled one.
            client = route.fresh_client().await.ok_or_else(timeout_error)?;
        }

        let mut forwarder = opened?;
        let no_stream = || Error::unexpected(OP, pod, "no stream was opened");
        let stream = forwarder.take_stream(port).ok_or_else(no_stream)?;
        let error = forwarder.take_error(port).ok_or_else(no_stream)?;
        let reason =
            async move { error.await.map(|message| pitstop_domain::base::text::sanitize(message.trim())) };
        Ok(Box::new(ExplainedStream::new(stream, reason, AbortOnDrop(forwarder))))
    }

    fn port_forward_error(&self, pod: &PodKey, server: &str, error: &::kube::Error) -> Error {
        let request =
            ApiRequest::get(OP, pod, core_path(&pod.namespace, &["pods", &pod.name, "portforward"]));
        match error {
            ::kube::Error::Api(status) => {
                let body = serde_json::to_vec(&**status).unwrap_or_default();
                let mut error =
                    api_error::from_response(&request, status.code, None, &body, &self.inner.identity);
                if error.kind == FailureKind::Forbidden {
                    error.hint = Some(format!(
                        "bind the Role pitstop-host-access (rbac.yaml) in namespace {}, or grant {RBAC_RULE}",
                        pod.namespace
                    ));
                }
                error
            }
            ::kube::Error::UpgradeConnection(reason) => {
                request.error(FailureKind::Refused, format!("WebSocket upgrade failed on {server}: {reason}"))
            }
            other => api_error::from_transport(&request, server, None, other).0,
        }
    }
}

/// Aborts the port-forward when dropped.
struct AbortOnDrop(::kube::api::Portforwarder);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
