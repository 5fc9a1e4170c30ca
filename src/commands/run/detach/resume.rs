//! Implements `runs resume --detach`, which hands a stopped run to a new Job.

use super::confirmed::CLOCK_TOLERANCE;
use super::launch::Launch;
use super::template::Template;
use super::{Launched, await_launch, print_launched};
use crate::backend::clock::now;
use crate::backend::kube::JobKey;
use crate::cli::DetachFlags;
use crate::commands::run::RunOptions;
use crate::commands::runs::takeover::confirm_detached_resume;
use crate::domain::base::secret::redact;
use crate::domain::{Exit, Failure, FailureKind, Permit, Policy};
use crate::engine::session::Proposal;
use crate::engine::session::job::Resumption;
use crate::engine::{Backends, Record, remote_runs, run_id};
use crate::output::print_notice;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// A stopped run that is ready to be confirmed and handed to a Job.
pub struct DetachedResume {
    /// The run's in-cluster copy, which is all that the Job will know.
    record: Record,
    accept: Vec<(String, String)>,
    backends: Backends,
    flags: DetachFlags,
    template: Template,
    /// The run's earlier Job may still exist, so this one is named after the present time.
    key: JobKey,
}

fn denied(message: String, hint: &str) -> Failure {
    Failure::new(FailureKind::Denied, message).with_hint(hint)
}

impl DetachedResume {
    /// Finds the run `id` and plans its Job without changing anything. Also returns what has to be confirmed.
    pub async fn prepare(
        mut backends: Backends,
        id: &str,
        accept: Vec<(String, String)>,
        flags: &DetachFlags,
    ) -> Result<(Self, Proposal), Failure> {
        backends.hosts = None;
        backends.etcd = None;
        if let Some((name, _)) = accept.iter().find(|(_, reason)| redact(reason) != *reason) {
            let message = format!("the reason of --accept {name} appears to contain a secret");
            return Err(Failure::new(FailureKind::Local, message).with_hint("reword the reason"));
        }

        let template = Template::find(&backends.cluster, flags.cronjob.as_ref()).await?;
        let missing =
            Failure::new(FailureKind::NotFound, format!("the cluster has no journal of run {id:?}"))
                .with_hint("resume it without --detach on the machine that started it");
        let record =
            remote_runs::prepare_takeover(&backends, id, Err(missing), |text| print_notice(&text)).await?;
        let run = &record.header.run;

        let kind = record.header.kind;
        let Some(plan) = record.plan().filter(|_| kind.rules().reboots) else {
            let message =
                format!("a Job continues only a roll, an upgrade or a reboot, and run {run} is a {kind}");
            return Err(denied(message, "resume it without --detach"));
        };
        if record.awaits_selection() {
            let message = format!("run {run} stopped before it had selected its nodes");
            return Err(denied(message, "abort it, and start a new roll with --detach"));
        }

        let key = template.job_key(&run_id(plan));
        let proposal = Box::pin(Proposal::resume(&backends, &record, accept.clone(), print_notice)).await?;
        let this = Self { record, accept, backends, flags: flags.clone(), template, key };
        this.template.admit(&this.backends.cluster, &this.job()).await?;
        Ok((this, proposal))
    }

    fn job(&self) -> Value {
        let run = &self.record.header.run;
        let expires = now().plus(self.flags.timeout() + CLOCK_TOLERANCE);
        let resumption = json!(Resumption::new(&self.record, self.accept.clone(), expires)).to_string();
        let variables = [
            ("PITSTOP_RUN_ID", run.as_str()),
            ("PITSTOP_REQUESTED_BY", self.backends.settings.holder.as_str()),
            ("PITSTOP_RESUME", resumption.as_str()),
        ];
        self.template.job(&self.key, run, &self.flags.job_args, &variables)
    }

    /// Creates the Job and waits until it has taken over the run. Otherwise, or after `interrupt`, deletes it
    /// again.
    pub async fn launch(&self, permit: &Permit, interrupt: &CancellationToken) -> Result<Launched, Failure> {
        let backends = &self.backends;
        let run = &self.record.header.run;
        let launch = Launch { backends, key: self.key.clone(), run, permit, resumes: true };
        Box::pin(launch.start(&self.job(), self.flags.timeout(), interrupt)).await
    }
}

/// Confirms that run `id` continues, hands it to a Job and prints that Job's name.
pub(in crate::commands) async fn resume(
    backends: Backends,
    policy: &Policy,
    id: &str,
    accept: Vec<(String, String)>,
    flags: &DetachFlags,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let (resume, proposal) = Box::pin(DetachedResume::prepare(backends, id, accept, flags)).await?;
    let record = &resume.record;
    let job = resume.template.describe();
    let permit = confirm_detached_resume(&resume.backends, proposal, policy, record, job, options).await?;
    let interrupt = CancellationToken::new();
    let launch = Box::pin(resume.launch(&permit, &interrupt));
    match await_launch(launch, &interrupt, &record.header.run, resume.key.clone(), options.format).await? {
        Some(launched) => {
            print_launched(&launched, "resumed", &resume.key, options.format).map(|()| Exit::Done)
        }
        None => Ok(Exit::Interrupted),
    }
}
