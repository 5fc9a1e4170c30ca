//! Records what one pitstop process of a test does: its confirmation, its writes, its skips and its result.

use crate::auditor::Audit;
use crate::facts::{expect_intent, summarize, write_of};
use crate::history::{Fact, Goal, ProcessNumber, RunNumber, Write};
use kube::client::Body;
use pitstop::domain::run::result::Departure;
use pitstop::domain::{
    Attendance, Kind, Remedy, Request, RollAction, RunChange, RunEvent, RunId, RunResult, RunView,
};
use pitstop::engine::{Backends, Run};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone)]
pub struct RecordedProcess {
    audit: Arc<Audit>,
    number: ProcessNumber,
    run: RunNumber,
    /// Whether the history shows which nodes the run has to service, and whether it has.
    is_success_visible: bool,
    /// Whether the user has confirmed that pods are deleted instead of evicted.
    may_delete: bool,
    state_dir: PathBuf,
}

fn goal_of(request: &Request) -> Goal {
    let reboot = if request.drain.skip { Goal::RebootWithPods } else { Goal::Reboot };
    match request.kind {
        Kind::Reboot => reboot,
        Kind::Roll => match request.roll.as_ref().map(|roll| &roll.action) {
            Some(RollAction::Reboot) | None => reboot,
            Some(RollAction::Upgrade(_)) => Goal::Upgrade,
            Some(RollAction::DrainOnly) => Goal::Drain,
            Some(_) => Goal::Command,
        },
        Kind::Cordon | Kind::Drain => Goal::Drain,
        Kind::Resolve => Goal::Remedy,
        Kind::Defrag => Goal::Defragment,
        Kind::PowerCycle | Kind::PowerOff => Goal::PowerCycle,
        Kind::Replace => Goal::Replace,
        Kind::Move => Goal::Migrate,
        // The other kinds service no node.
        _ => Goal::Unlock,
    }
}

impl RecordedProcess {
    /// Records the start of a process that begins `request`, or takes over the run `id`.
    pub fn start(backends: &Backends, request: &Request, id: Option<&RunId>) -> Self {
        let audit = Audit::of(backends);
        audit.history.add(Fact::StabilityWindow(backends.settings.timing.verify_interval * 3));

        let goal = goal_of(request);
        let run = id.and_then(|id| audit.find_run(id)).unwrap_or_else(|| {
            let mut nodes: Vec<String> = request.nodes.iter().map(ToString::to_string).collect();
            if goal == Goal::Defragment && nodes.is_empty() {
                nodes = audit.control_planes.clone();
            }
            let workers = nodes.iter().filter(|node| !audit.control_planes.contains(node)).count();
            audit.confirm(
                goal,
                nodes,
                request.roll.as_ref().map(|roll| roll.max_unavailable.resolve(workers)),
            )
        });

        let remedy = request.resolve.as_ref().map(|resolution| resolution.remedy);
        let may_delete = request.drain.disable_eviction
            || matches!(remedy, Some(Remedy::DeleteHealthy | Remedy::DeleteUnready | Remedy::ForceDelete));

        // Outside the simulation, these goals are reached by real programs, which leave no trace in the
        // history.
        let uses_programs = matches!(goal, Goal::Command | Goal::PowerCycle | Goal::Replace);
        let selects_nodes =
            request.nodes.is_empty() || request.roll.as_ref().is_some_and(|roll| roll.if_needed);
        let is_success_visible = !uses_programs && !selects_nodes;
        let number = audit.start_process(run);

        Self {
            audit,
            number,
            run,
            is_success_visible,
            may_delete,
            state_dir: backends.settings.state_dir.clone(),
        }
    }

    /// Returns backends whose API writes are attributed to this process.
    pub async fn connect(&self, backends: &Backends) -> Backends {
        let process = self.clone();
        let wrap = move |client: kube::Client| {
            let process = process.clone();
            let send = move |request| process.clone().send(client.clone(), request);
            kube::Client::new(tower::service_fn(send), "default")
        };
        let cluster = backends.cluster.with_middleware(Arc::new(wrap)).await.expect("a client");
        Backends { cluster, ..backends.clone() }
    }

    async fn send(
        self,
        client: kube::Client,
        request: http::Request<Body>,
    ) -> kube::Result<http::Response<Body>> {
        if request.method() == http::Method::GET {
            return client.send(request).await;
        }

        let (parts, body) = request.into_parts();
        let body = body.collect_bytes().await?;
        let write = match write_of(&parts, &body) {
            Some(Write::DeletePod(pod)) if self.may_delete => Some(Write::Other(format!("DELETE {pod}"))),
            write => write,
        };

        let path = parts.uri.path().to_owned();
        let history = &self.audit.history;
        let sent = history.elapsed();
        let response = client.send(http::Request::from_parts(parts, Body::from(body))).await?;
        if let Some(write) = write.filter(|_| response.status().is_success()) {
            expect_intent(history, &self.state_dir, &write, &path);
            history.add(Fact::Wrote { process: self.number, sent, write });
        }
        Ok(response)
    }

    /// Records the events of `run` as they are sent, whether or not the test reads them.
    pub fn follow(self, mut run: Run) -> Run {
        self.audit.name_run(self.run, run.id.clone());
        let (sender, receiver) = tokio::sync::mpsc::channel(run.events.max_capacity());
        let mut events = std::mem::replace(&mut run.events, receiver);
        tokio::spawn(async move {
            let mut view = None;
            while let Some(event) = events.recv().await {
                if let Some(view) = RunView::observe(&mut view, &event) {
                    self.observe(view, &event);
                }
                drop(sender.send(event).await);
            }
        });
        run
    }

    fn observe(&self, view: &RunView, event: &RunEvent) {
        let history = &self.audit.history;
        if crate::facts::is_skip_by_user(&event.change) {
            history.add(Fact::Skipped { run: self.run });
        }
        let RunChange::Finished { state, left, open, .. } = &event.change else { return };
        history
            .add(Fact::Reported { process: self.number, report: summarize(view, *state, left.len(), open) });
        if self.is_success_visible {
            let exit = RunResult::of(view).exit(Attendance::Flag, Departure::Ended);
            history.add(Fact::Exited { process: self.number, code: exit.code() });
        }
    }
}
