//! Implements `--detach`, which confirms a run on this machine and hands it to a Job.
//!
//! This machine evaluates only what the API server shows. The Job has its own image, permissions and
//! configuration, so it verifies the rest itself with [`verify`] and its preflight, while the command waits.

mod args;
mod confirmed;
mod image;
mod launch;
mod resume;
mod startup;
mod template;

pub use args::validate;
pub use confirmed::verify;
pub use launch::Launched;
pub use resume::DetachedResume;
pub(in crate::commands) use resume::resume;

use super::repeated::{Course, choose_course};
use super::{RunOptions, confirm_detached};
use crate::backend::kube::JobKey;
use crate::cli::DetachFlags;
use crate::cmd;
use crate::commands::plan;
use crate::domain::base::text::join;
use crate::domain::{Exit, Failure, FailureKind, Permit, Policy, Request, RunId};
use crate::engine::plan::repeat::Executor;
use crate::engine::{Backends, Caller, Prepared, prepare, run_id};
use crate::output::{Format, print_json, print_line, print_notice};
use crate::signals::Signals;
use confirmed::Confirmed;
use launch::Launch;
use serde_json::{Value, json};
use template::Template;
use tokio_util::sync::CancellationToken;

/// A run that is ready to be confirmed and handed to a Job.
pub struct Detachment {
    pub prepared: Prepared,
    pub run: RunId,
    backends: Backends,
    flags: DetachFlags,
    template: Template,
}

impl Detachment {
    /// Plans the run and its Job without changing anything. Reasons against either are in
    /// `prepared.refusals`.
    pub async fn prepare(
        mut backends: Backends,
        policy: &Policy,
        request: &Request,
        flags: &DetachFlags,
    ) -> Result<Self, Failure> {
        backends.hosts = None;
        backends.etcd = None;
        backends.settings.snapshot_dir = "JOB-STORAGE".into();

        let template = Template::find(&backends.cluster, flags.cronjob.as_ref()).await?;
        let prepared = Box::pin(prepare(&backends, policy, request, &Caller::Detached)).await?;
        let mut this =
            Self { run: run_id(&prepared.plan), prepared, backends, flags: flags.clone(), template };
        let cluster = &this.backends.cluster;
        let job = this.job(&this.confirmed());
        let (admitted, image, journal) = futures::join!(
            this.template.admit(cluster, &job),
            image::check(cluster, &this.template, &this.prepared.facts.cluster),
            // The journal shows whether the run has started.
            cluster.fetch_journal_copies()
        );

        for failure in admitted.err().into_iter().chain(journal.err().map(Failure::from)) {
            this.prepared.refuse_for(failure);
        }
        match image {
            Ok(warning) => this.prepared.warnings.extend(warning),
            Err(failure) => this.prepared.refusals.push(failure),
        }
        Ok(this)
    }

    /// Returns the key of the Job.
    pub fn job_key(&self) -> JobKey {
        self.template.job_key(&self.run)
    }

    fn confirmed(&self) -> Confirmed {
        Confirmed::new(&self.backends, &self.prepared, self.flags.timeout())
    }

    fn job(&self, confirmed: &Confirmed) -> Value {
        let confirmed = json!(confirmed).to_string();
        let variables = [
            ("PITSTOP_RUN_ID", self.run.as_str()),
            ("PITSTOP_REQUESTED_BY", self.backends.settings.holder.as_str()),
            ("PITSTOP_CONFIRMED", confirmed.as_str()),
        ];
        self.template.job(&self.job_key(), &self.run, &self.flags.job_args, &variables)
    }

    /// Returns the rows that a summary has only for a detached run.
    fn summary_rows(&self) -> Vec<(&'static str, String)> {
        let Self { template, prepared, .. } = self;
        let left = prepared.left_to_job.iter().map(crate::domain::GateId::as_str);
        let all = prepared.plan.awaits_selection().then_some("the cluster, hosts");
        let left = join(left.chain(all).chain(["configuration", "snapshot storage"]), ", ");
        let mut rows =
            vec![("Job", template.describe()), ("Job", format!("checks before it changes a node: {left}"))];
        if !prepared.stops.is_empty() {
            rows.push(("Warning", "the run will stop at these findings and wait for a command".to_owned()));
        }
        rows
    }

    /// Creates the Job and waits until it has started the run. Otherwise, or after `interrupt`, deletes it
    /// again.
    pub async fn launch(&self, permit: &Permit, interrupt: &CancellationToken) -> Result<Launched, Failure> {
        let launch =
            Launch { backends: &self.backends, key: self.job_key(), run: &self.run, permit, resumes: false };
        Box::pin(launch.start(&self.job(&self.confirmed()), self.flags.timeout(), interrupt)).await
    }

    fn print(&self, launched: &Launched, format: Format) -> Result<(), Failure> {
        if let Launched::Started(record) = launched {
            let additions = record.header.spec.iter().flat_map(|spec| self.confirmed().additions(spec));
            additions.for_each(|setting| print_notice(&format!("the Job's configuration adds {setting}")));
        }
        print_launched(launched, "started", &self.job_key(), format)
    }
}

/// Prints the result of a launch. `verb` says what the Job has done with the run.
fn print_launched(launched: &Launched, verb: &str, job: &JobKey, format: Format) -> Result<(), Failure> {
    let run = match (launched, format) {
        (Launched::Started(record), _) => &record.header.run,
        (Launched::Idle(message), Format::Json) => {
            return print_json(&json!({"result": "nothing_to_do", "run": null, "message": message}));
        }
        (Launched::Idle(message), Format::Text) => return print_line(message),
    };
    let attach = cmd!("pitstop runs attach {}", run);
    match format {
        Format::Json => print_json(&json!({"result": verb, "run": run, "job": job, "attach": attach})),
        Format::Text => print_line(&format!("run {run} {verb} in Job {job}\nto follow it: {attach}")),
    }
}

/// Confirms `request`, hands it to a Job and prints the run's ID.
pub(super) async fn run(
    backends: Backends,
    policy: &Policy,
    request: &Request,
    flags: &DetachFlags,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    if !options.is_dry_run
        && request.kind.rules().reboots
        && let Course::Resume(id) =
            Box::pin(choose_course(&backends, request, options, Executor::Job)).await?
    {
        return Box::pin(resume(backends, policy, id.as_str(), Vec::new(), flags, options)).await;
    }

    let detachment = Box::pin(Detachment::prepare(backends, policy, request, flags)).await?;
    let rows = detachment.summary_rows();
    if options.is_dry_run {
        let Detachment { backends, prepared, .. } = detachment;
        return Box::pin(plan::print_prepared(
            &backends,
            policy,
            prepared,
            &Caller::Detached,
            rows,
            options.preview(),
        ))
        .await;
    }
    let permit = confirm_detached(&detachment.backends, policy, &detachment.prepared, rows, options).await?;
    let interrupt = CancellationToken::new();
    let launch = Box::pin(detachment.launch(&permit, &interrupt));
    match await_launch(launch, &interrupt, &detachment.run, detachment.job_key(), options.format).await? {
        Some(launched) => detachment.print(&launched, options.format).map(|()| Exit::Done),
        None => Ok(Exit::Interrupted),
    }
}

/// Awaits `launch`, and cancels `interrupt` on a signal. Returns `None` if that has ended the launch, and
/// reports it.
async fn await_launch(
    launch: impl Future<Output = Result<Launched, Failure>>,
    interrupt: &CancellationToken,
    run: &RunId,
    JobKey { namespace, name }: JobKey,
    format: Format,
) -> Result<Option<Launched>, Failure> {
    let mut signals = Signals::new()?;
    let on_signals = async {
        signals.next().await;
        print_notice(
            "interrupted; deleting the Job unless its run has begun (interrupt again to quit immediately)",
        );
        interrupt.cancel();
        signals.next().await;
        Failure::new(FailureKind::Cancelled, format!("the Job may still start run {run}"))
            .with_hint(format!("to cancel it, run {}", cmd!("kubectl -n {} delete job {}", namespace, name)))
    };

    let result = tokio::select! {
        result = launch => result,
        failure = on_signals => Err(failure),
    };

    match result {
        Ok(launched) => Ok(Some(launched)),
        Err(failure) if interrupt.is_cancelled() => {
            match format {
                Format::Json => crate::output::print_error_json(&failure),
                Format::Text => crate::output::print_error(&failure),
            }
            Ok(None)
        }
        Err(failure) => Err(failure),
    }
}
