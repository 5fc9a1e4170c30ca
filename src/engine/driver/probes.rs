//! Takes the probes' baseline before a run changes anything, and turns off automatic mode when their error budget is
//! exhausted.

use super::Driver;
use super::beside::RunProbes;
use crate::domain::guard::Confirmation;
use crate::domain::plan::{Kind, StepKind};
use crate::domain::probe::{Moment, longer};
use crate::domain::run::{RunChange, RunCommand, RunView};
use crate::engine::probe::Baselines;

/// Waits until the error budget is exhausted. Never completes if there are no probes.
pub(in crate::engine) async fn alarm(beside: &mut Option<RunProbes>) -> String {
    match beside {
        Some(beside) => beside.alarm().await,
        None => std::future::pending().await,
    }
}

impl Driver {
    /// Starts the probes and measures any baseline that is not yet known. A probe that is already failing turns off
    /// automatic mode from the start.
    pub(super) async fn measure(&mut self, known: &Baselines) {
        if self.shared.plan.kind == Kind::Unlock {
            return;
        }
        self.tell_lost(known).await;
        self.beside = RunProbes::begin(&self.shared, known);
        let Some(beside) = &self.beside else { return };
        let probes = beside.probes().clone();
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => return,
            () = probes.measured() => {}
        }
        self.account(Moment::Baseline).await;
        if let Some(why) = probes.unfit() {
            self.alarm = Some(format!("{why}; there is nothing to compare with"));
        }
    }

    /// Warns about probes that an earlier process of this run used but this one lacks.
    ///
    /// A probe whose address may contain a secret is not stored, and a probe may have been removed from the
    /// configuration.
    async fn tell_lost(&self, known: &Baselines) {
        let names = self.shared.backends.probes.names();
        let lost: Vec<&str> =
            known.keys().map(String::as_str).filter(|name| !names.iter().any(|have| have == name)).collect();
        if !lost.is_empty() {
            let step = self.shared.events.look(RunView::current).flatten().unwrap_or(0);
            let text = format!("not asked any more: probe {}; give --probe again", lost.join(", "));
            self.shared.events.emit(RunChange::Noted { step, text, warn: true }).await;
        }
    }

    /// Returns whether the probes' error budget is currently exhausted.
    pub(in crate::engine) fn is_alarmed(&self) -> bool {
        self.beside.as_ref().is_some_and(|beside| beside.trouble().is_some())
    }

    async fn account(&self, moment: Moment) {
        // The parent run records the readings at the start and the end.
        let is_told = moment == Moment::Spent || self.shared.plan.parent.is_none();
        if let Some(beside) = self.beside.as_ref().filter(|_| is_told) {
            let probes = beside.account(moment);
            self.shared.events.emit(RunChange::Measured { moment, probes }).await;
        }
    }

    /// Handles the error budget running out during a step. The step finishes, and the next one waits.
    pub(in crate::engine) async fn alarmed(&mut self, index: usize, why: String) {
        self.account(Moment::Spent).await;
        if let Some(words) = self.advice(index) {
            self.shared.events.emit(RunChange::Noted { step: index, text: words, warn: true }).await;
        }
        if self.goes_on() {
            self.is_automatic = false;
            self.held(index, &why).await;
            // Publish the change of automatic mode, although the state is unchanged.
            self.enter(crate::domain::run::RunState::Running).await;
        } else {
            let text = format!("{why}; the automatic mode is off");
            self.shared.events.emit(RunChange::Noted { step: index, text, warn: true }).await;
        }
        self.alarm = Some(why);
    }

    async fn held(&self, step: usize, why: &str) {
        self.shared.events.emit(RunChange::Held { step, why: why.to_owned() }).await;
    }

    fn advice(&self, index: usize) -> Option<String> {
        let (quiet, left) = if self.shared.plan.kind == Kind::Roll {
            let rest = |view: &RunView| {
                let roll = view.roll.as_ref()?;
                let next = roll.turn(*roll.queue.first()?)?;
                Some((roll.options.interval(next.group.role()), roll.queue.len()))
            };
            self.shared.events.look(rest)??
        } else {
            let steps = self.shared.plan.steps.iter().skip(index);
            (*self.shared.settle.borrow(), steps.filter(|step| step.kind == StepKind::Settle).count())
        };
        longer(quiet, left).map(|one| one.words())
    }

    fn goes_on(&self) -> bool {
        let by_flag = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        self.is_automatic || by_flag || !self.asks()
    }

    /// Returns whether the probes can delay a step. They do not delay the wait for a requested reboot, or the final
    /// steps that only observe or release.
    fn heeds_probes(&self, index: usize) -> bool {
        let Some(kind) = self.shared.plan.steps.get(index).map(|step| step.kind) else { return false };
        let is_let = kind.follows() || matches!(kind, StepKind::Settle | StepKind::Unlock);
        !self.is_undoing && !is_let && (self.asks() || kind.changes())
    }

    /// Returns why a step that would start automatically must wait for a slow application. Automatic mode stays on.
    pub(in crate::engine) fn slowness(&self, index: usize) -> Option<String> {
        let is_heeded = self.heeds_probes(index) && !self.is_paused && self.goes_on();
        self.beside.as_ref().filter(|_| is_heeded)?.probes().slow().borrow().clone()
    }

    /// Waits until the application's latency recovers. Returns a command if one arrives first.
    pub(super) async fn outwait(&mut self, index: usize) -> Option<RunCommand> {
        let why = self.slowness(index)?;
        let mut slow = self.beside.as_ref()?.probes().slow();
        let step = self.shared.plan.steps.get(index).map_or("the next step", |step| step.kind.label());
        let text = format!("{why}. {step} waits until that is over");
        self.shared.events.emit(RunChange::Noted { step: index, text, warn: true }).await;
        let order = tokio::select! {
            biased;
            () = self.cancel.cancelled() => return None,
            Some(order) = self.orders.recv() => Some(order),
            _ = slow.wait_for(Option::is_none) => None,
        };
        if order.is_none() {
            self.account(Moment::Recovered).await;
        }
        order
    }

    /// Turns off automatic mode before a step if the probes require it, and returns whether it did.
    pub(in crate::engine) async fn hold_by_probes(&mut self, index: usize) -> bool {
        if !self.heeds_probes(index) {
            return false;
        }
        let spent = self.beside.as_ref().and_then(RunProbes::trouble);
        let earlier = self.alarm.take();
        let Some(why) = spent.filter(|_| self.goes_on()).or(earlier) else { return false };
        if self.shared.plan.kind == Kind::Roll
            && let Some(text) = self.advice(index)
        {
            self.shared.events.emit(RunChange::Noted { step: index, text, warn: true }).await;
        }
        self.is_automatic = false;
        self.is_paused |= !self.asks();
        self.held(index, &why).await;
        true
    }

    /// Returns why automatic mode cannot be turned on now, if it cannot.
    pub(in crate::engine) async fn closed(&mut self, index: usize) -> Option<String> {
        if let Some(why) = self.shut(index).await {
            return Some(why);
        }
        let why = self.beside.as_ref().and_then(RunProbes::trouble)?;
        Some(why)
    }

    /// Records the final probe readings and stops the probes.
    pub(super) async fn judge_probes(&mut self) {
        self.account(Moment::End).await;
        self.beside = None;
    }
}
