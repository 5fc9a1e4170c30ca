//! The life cycle of one pod of a Job: it starts the Job's run, resumes it, or finds that there is nothing to
//! do.
//!
//! Every pod of a Job has the same arguments and an empty disk, so the in-cluster journal decides what a pod
//! does.

pub(crate) mod admission;
mod begin;
mod ending;
mod follow;
mod incidents;
mod postponed;
mod refusal;
mod rescue;
mod resumption;
mod scheduled;
mod successor;
pub mod watchdog;
mod wrap_up;

pub use ending::Ending;
pub use resumption::Resumption;

use crate::plan::prepare::Prepared;
use crate::session::publisher;
use crate::setup::runner_identity::RunnerIdentity;
use crate::setup::settings::Backends;
use begin::Beginning;
use futures::future::BoxFuture;
use pitstop_domain::{Exit, Failure, LockChoice, NodeName, Policy, Request, RunEvent, RunId};
use scheduled::Earlier;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The command line of a Job.
pub trait Arguments: Sync {
    /// Builds the request. With `only`, it has that node in place of those that the arguments select.
    fn request<'a>(
        &'a self,
        lock: LockChoice,
        only: Option<&'a NodeName>,
    ) -> BoxFuture<'a, Result<Request, Failure>>;

    /// Fails if a new run is not the one that a user confirmed with `--detach`.
    fn verify<'a>(&'a self, prepared: &'a Prepared) -> BoxFuture<'a, Result<(), Failure>>;

    /// Shows a message that belongs to no run.
    fn notify(&self, text: &str);
}

/// Everything that one pod of a Job works with.
pub struct Pod<'a> {
    pub identity: &'a RunnerIdentity,
    /// The ID that `--detach` chose for the run. `None` in a scheduled Job.
    pub run: Option<RunId>,
    /// Set if the Job was created to resume that run.
    pub resumption: Option<&'a Resumption>,
    pub backends: &'a Backends,
    pub policy: &'a Policy,
    pub arguments: &'a dyn Arguments,
    /// How long a run that has stopped waits for a command.
    pub wait: Duration,
    /// Cancelled on SIGTERM.
    pub terminate: &'a CancellationToken,
}

impl Pod<'_> {
    /// Starts or resumes the Job's run and follows it until this pod has nothing left to do. Passes each
    /// event to `observe`.
    pub async fn execute(&self, observe: &mut (dyn FnMut(&RunEvent) + Send)) -> Ending {
        // Concurrent node runs would each hold all pods, and a Job has a memory limit.
        self.backends.cluster.share_pod_lists();

        let had_job = Box::pin(self.has_job()).await;
        let mut earlier = Earlier::default();
        let mut ending = loop {
            let beginning = self.terminate.run_until_cancelled(Box::pin(self.begin(&mut earlier))).await;
            match beginning {
                Some(Beginning::Follow(run)) => {
                    break Box::pin(self.follow(publisher::publish(self.backends, run), had_job, observe))
                        .await;
                }
                Some(Beginning::WrapUp(run)) => {
                    let run = publisher::publish(self.backends, run);
                    let mut observe = |event: &RunEvent| {
                        earlier.observe(event);
                        observe(event);
                    };
                    let ending = Box::pin(self.follow(run, had_job, &mut observe)).await;
                    if ending.exit != Exit::Done || earlier.is_stopped_by_user {
                        break ending;
                    }
                }
                Some(Beginning::End(ending)) => break ending,
                Some(Beginning::Wait) => tokio::time::sleep(begin::RETRY_INTERVAL).await,
                None => break Box::pin(self.end_before_start(had_job)).await,
            }
        };
        ending.add_lines(earlier.remarks);
        ending
    }
}
