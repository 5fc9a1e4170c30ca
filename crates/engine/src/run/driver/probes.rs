//! Takes the probes' baseline before a run changes anything, and turns off automatic mode when their error
//! budget is exhausted.

use super::Driver;
use super::run_probes::RunProbes;
use crate::setup::cancel::unless_cancelled;
use crate::setup::probe::Baselines;
use pitstop_domain::health::probe::suggest_longer_interval;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::{Hold, Kind, ReportTrigger, RunChange, RunCommand, RunView, StepKind};

/// Waits until the error budget is exhausted. Never completes if there are no probes.
pub(crate) async fn wait_for_alarm(run_probes: &mut Option<RunProbes>) -> String {
    match run_probes {
        Some(run_probes) => run_probes.wait_for_alarm().await,
        None => std::future::pending().await,
    }
}

impl Driver {
    /// Starts the probes and measures any baseline that is not yet known. A probe that is already failing
    /// turns off automatic mode from the start.
    pub(super) async fn start_probes(&mut self, baselines: &Baselines) {
        if self.shared.plan.kind == Kind::Unlock || self.shared.plan.is_query() {
            return;
        }

        self.warn_about_missing_probes(baselines).await;
        self.probes = RunProbes::start(&self.shared, baselines);

        let Some(run_probes) = &self.probes else { return };
        let probes = run_probes.probes().clone();
        if unless_cancelled(&self.cancel, probes.wait_for_baselines()).await.is_none() {
            return;
        }

        let step = self.shared.events.with_view(RunView::current).flatten();
        if let Some(step) = step
            && !self.control.is_undoing()
            && let Err(failure) = crate::step::repair::migration::follow_traffic(&self.shared, step).await
        {
            self.shared.events.warn(step, failure.to_line()).await;
        }

        self.record_readings(ReportTrigger::Baseline).await;
        if let Some(reason) = probes.baseline_failures() {
            self.alarm = Some(format!("{reason}; no baseline is available"));
        }
    }

    /// Warns about probes that an earlier process of this run used but this one lacks.
    ///
    /// A probe whose address may contain a secret is not stored, and a probe may have been removed from the
    /// configuration.
    async fn warn_about_missing_probes(&self, baselines: &Baselines) {
        let names = self.shared.backends.probes.names();
        for name in baselines.keys().filter(|name| !names.contains(name)) {
            let step = self.shared.events.with_view(RunView::current).flatten().unwrap_or(0);
            self.shared
                .events
                .warn(step, format!("probe {name} is no longer running; specify --probe again"))
                .await;
        }
    }

    /// Returns whether the probes' error budget is currently exhausted.
    pub(crate) fn is_alarmed(&self) -> bool {
        self.probes.as_ref().is_some_and(|run_probes| run_probes.alarm_reason().is_some())
    }

    async fn record_readings(&self, moment: ReportTrigger) {
        // The parent run records the readings at the start and the end.
        let should_record = moment == ReportTrigger::Spent || self.shared.plan.parent.is_none();
        if let Some(run_probes) = self.probes.as_ref()
            && should_record
        {
            let probes = run_probes.readings_at(moment);
            self.shared.events.emit(RunChange::Measured { moment, probes }).await;
        }
    }

    /// Handles the error budget running out during a step. The step finishes, and the next one waits.
    pub(crate) async fn handle_alarm(&mut self, index: usize, reason: String) {
        self.record_readings(ReportTrigger::Spent).await;
        if let Some(advice) = self.settle_advice(index) {
            self.shared.events.warn(index, advice).await;
        }

        if self.advances_unprompted() {
            self.control.apply(Trigger::Stopped);
            self.shared.events.emit(Hold::Probes(reason.clone()).at(index)).await;
            // Publish the change of automatic mode, although the state is unchanged.
            self.set_state(pitstop_domain::run::progress::RunState::Running).await;
        } else {
            let text = format!("{reason}; automatic mode disabled");
            self.shared.events.warn(index, text).await;
        }
        self.alarm = Some(reason);
    }

    fn settle_advice(&self, index: usize) -> Option<String> {
        let (interval, remaining) = if self.shared.plan.kind == Kind::Roll {
            self.shared.events.with_roll(|roll| {
                let next = roll.node_run(*roll.queue.first()?)?;
                Some((roll.options.interval(next.group.role()), roll.queue.len()))
            })?
        } else {
            let steps = self.shared.plan.steps.iter().skip(index);
            (*self.shared.settle.borrow(), steps.filter(|step| step.kind == StepKind::Settle).count())
        };
        suggest_longer_interval(interval, remaining).map(|advice| advice.describe())
    }

    fn advances_unprompted(&self) -> bool {
        self.control.is_unprompted() || !self.control.confirms_each_step()
    }

    fn is_guarded_by_probes(&self, index: usize) -> bool {
        self.shared.plan.steps.get(index).is_some_and(|step| self.control.obeys_probes(step.kind))
    }

    /// Returns why a step that would start automatically must wait for a slow application. Automatic mode
    /// stays on.
    pub(crate) fn slowdown_reason(&self, index: usize) -> Option<String> {
        let applies =
            self.is_guarded_by_probes(index) && !self.control.is_paused() && self.advances_unprompted();
        if !applies {
            return None;
        }
        self.probes.as_ref()?.probes().watch_slowdown().borrow().clone()
    }

    /// Waits until the application's latency recovers. Returns a command if one arrives first.
    pub(super) async fn wait_for_latency_recovery(&mut self, index: usize) -> Option<RunCommand> {
        let reason = self.slowdown_reason(index)?;
        let mut slow = self.probes.as_ref()?.probes().watch_slowdown();
        let step = self.shared.plan.steps.get(index).map_or("the next step", |step| step.kind.label());
        let text = format!("{reason}; delaying {step} until latency recovers");
        self.shared.events.warn(index, text).await;

        let command = tokio::select! {
            biased;
            () = self.cancel.cancelled() => return None,
            () = self.shared.hand_over.cancelled() => return None,
            Some(command) = self.commands.recv() => Some(command),
            _ = slow.wait_for(Option::is_none) => None,
        };

        if command.is_none() {
            self.record_readings(ReportTrigger::Recovered).await;
        }
        command
    }

    /// Turns off automatic mode before a step if the probes require it, and returns whether it did.
    pub(crate) async fn hold_for_probes(&mut self, index: usize) -> bool {
        if !self.is_guarded_by_probes(index) {
            return false;
        }
        let current = self.probes.as_ref().and_then(RunProbes::alarm_reason);
        let earlier = self.alarm.take();
        let current = if self.advances_unprompted() { current } else { None };
        let Some(reason) = current.or(earlier) else { return false };
        if self.shared.plan.kind == Kind::Roll
            && let Some(text) = self.settle_advice(index)
        {
            self.shared.events.warn(index, text).await;
        }
        self.hold(index, Hold::Probes(reason)).await;
        true
    }

    /// Returns why automatic mode cannot be turned on now, if it cannot.
    pub(crate) async fn automatic_mode_blocker(&mut self, index: usize) -> Option<String> {
        let window = self.window_blocker(index).await.map(|hold| hold.to_string());
        window.or_else(|| self.probes.as_ref()?.alarm_reason())
    }

    /// Records the final probe readings and stops the probes.
    pub(super) async fn finish_probes(&mut self) {
        self.record_readings(ReportTrigger::End).await;
        self.probes = None;
    }
}
