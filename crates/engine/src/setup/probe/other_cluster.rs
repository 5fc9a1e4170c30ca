//! Sends `service://` probes through another kubeconfig context, such as the destination of a migration.

use super::{Baselines, ProbeRunner, RunningProbes};
use futures::future::BoxFuture;
use pitstop_backend::probe::Prober;
use pitstop_backend::{Cluster, Dialer};
use pitstop_domain::health::probe::Digest;
use pitstop_domain::{Failure, ProbeSpec};
use std::sync::Arc;

/// Creates a client for the named kubeconfig context.
pub type ContextConnector = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Cluster, Failure>> + Send + Sync>;

impl ProbeRunner {
    /// Returns a runner with the same probes that reaches other contexts with `connector`.
    #[must_use]
    pub fn with_connector(self, connector: ContextConnector) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Returns a separate runner whose `service://` probes go through `context`. The other probes are
    /// unchanged.
    pub async fn through(&self, context: &str) -> Result<Self, Failure> {
        let mut probes = self.inner.probes.clone();
        if self.specs().any(|spec| spec.target.is_service()) {
            let unreachable = || failure!(Local, "cannot connect to context {context} from here");
            let cluster = self.connector.as_ref().ok_or_else(unreachable)?(context.to_owned()).await?;
            for (spec, client) in probes.iter_mut().filter(|(spec, _)| spec.target.is_service()) {
                *client = Prober::new(spec, &cluster, &Dialer::tcp())?;
            }
        }
        Ok(Self::from_probes(probes))
    }

    /// Sends this runner's `service://` probes through `context` from now on.
    ///
    /// If there is no connection, they fail, so that the previous cluster's responses are not mistaken for
    /// its.
    pub async fn redirect(&self, context: &str) -> Result<(), Failure> {
        let other = self.through(context).await;
        let probes = other.as_ref().map_or(&self.inner.probes, |other| &other.inner.probes);
        let client = |(spec, client): &(ProbeSpec, Prober)| {
            if other.is_ok() || !spec.target.is_service() {
                return client.clone();
            }
            let reason = format!("cannot connect to context {context}");
            Prober::from_fn(spec.pace.timeout, move || Box::pin(std::future::ready(Err(reason.clone()))))
        };
        self.inner.state().redirected = probes.iter().map(client).collect();
        other.map(drop)
    }

    /// Measures every probe once, in the same way as a baseline. The running probes are not affected.
    pub async fn measure(&self) -> Vec<Digest> {
        let runner = Self::from_probes(self.inner.probes.clone());
        let _guard = runner.start(&Baselines::new());
        runner.wait_for_baselines().await;
        runner.readings().into_iter().map(|reading| reading.baseline.unwrap_or_default()).collect()
    }
}

impl RunningProbes {
    /// Returns the client for the next request of the probe at `index`, whose own client is `original`.
    pub(super) fn client(&self, index: usize, original: &Prober) -> Prober {
        self.state().redirected.get(index).unwrap_or(original).clone()
    }
}
