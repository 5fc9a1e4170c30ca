//! Gives all pods of a Job the same configuration.
//!
//! A Job's image and arguments never change, but the file that it mounts changes with every upgrade of the
//! release. The first pod therefore stores that file in the cluster, and its successors read it there.

use crate::backend::Cluster;
use crate::backend::kube::JobKey;
use crate::cli::GlobalFlags;
use crate::config::{self, Config};
use crate::domain::run::guard::grant;
use crate::domain::{Confirmation, Failure, FailureKind, GuardInput, Kind, Policy, Request};
use crate::engine::RunnerIdentity;
use crate::output::print_notice;
use crate::setup::{Environment, kube_options, read_only_glob};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long an API outage may last. The Job's own run may have caused it.
const PATIENCE: Duration = Duration::from_mins(10);

/// Builds the environment of a runner.
pub(super) async fn environment(
    global: &GlobalFlags,
    identity: &RunnerIdentity,
) -> Result<Environment, Failure> {
    let path = global.config.as_deref().filter(|path| !path.as_os_str().is_empty());
    // The connection must not depend on the file, which may now be one that this version cannot read.
    let (Some(path), Ok(cluster)) = (path, Cluster::connect(&kube_options(global)).await) else {
        return Environment::new(global);
    };
    Ok(Environment::with_config(global, load_job_config(&cluster, identity, path).await?))
}

/// Returns the configuration that the Job's first pod found at `path`.
pub async fn load_job_config(
    cluster: &Cluster,
    identity: &RunnerIdentity,
    path: &Path,
) -> Result<Config, Failure> {
    use FailureKind::{Forbidden, NotFound, Refused};

    let deadline = Instant::now() + PATIENCE;
    loop {
        match fetch_or_store(cluster, identity, path).await {
            // A custom role may lack the permission, a quota may be used up, and a pod may run in another cluster
            // than the one that it services.
            Err(failure) if matches!(failure.kind, Forbidden | Refused | NotFound) => {
                print_notice(&format!(
                    "a change of the configuration may stop this Job's run: {}",
                    failure.to_line()
                ));
                return config::load(Some(path));
            }
            // After a conflict, another pod has stored its configuration.
            Err(failure) if failure.kind.is_transient() && Instant::now() < deadline => {
                print_notice(&format!("{failure}; retrying"));
            }
            result => return result,
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn fetch_or_store(
    cluster: &Cluster,
    identity: &RunnerIdentity,
    path: &Path,
) -> Result<Config, Failure> {
    let job = JobKey { namespace: identity.namespace.clone(), name: identity.job.clone() };
    if let Some(text) = cluster.fetch_job_config(&job, &identity.job_uid).await? {
        return config::parse(&text, path);
    }

    let text = config::read(path)?;
    let config = config::parse(&text, path)?;
    // Such a Job refuses every run, and must change nothing.
    if config.read_only.is_everywhere() || read_only_glob(&config, cluster).is_some() {
        return Ok(config);
    }

    // More users can read a ConfigMap than the Secret from which such a file is mounted.
    if config.notify.webhook.is_some() {
        return Err(Failure::new(FailureKind::Refused, "a file that sets notify.webhook is not copied")
            .with_hint("use notify.webhook_file or PITSTOP_WEBHOOK"));
    }

    // Whoever created the Job has confirmed it, and this changes nothing else.
    let request = Request::new(Kind::Unlock, Vec::new());
    let confirmation = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), &request, GuardInput::default(), confirmation)?;
    cluster.store_job_config(&job, &identity.job_uid, &text, &permit).await?;
    Ok(config)
}
