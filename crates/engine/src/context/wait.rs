//! The one way in which a step waits for a condition.
//!
//! The step reads, judges the reading with a plain function, and calls [`Wait::pause`] until the condition is
//! met or the wait [is over](Wait::is_over). Every timeout then has the same meaning: it grows by what the user
//! adds, by a suspension of the process, and by outages, up to the longest timeout among the step's waits.

use super::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, Progress, Stamp};
use std::time::Duration;
use tokio::time::Instant;

/// What ends a wait whose condition is not met.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    /// The step's timeout, which the driver enforces.
    Step,
    /// A timeout that runs beside the step's.
    Within(Duration),
    /// A timeout in addition to the step's, whose clock stands still until this one has expired.
    Extra(Duration),
}

pub(crate) struct Wait<'a> {
    ctx: &'a StepContext,
    limit: Limit,
    interval: Duration,
    started: Instant,
    started_at: Stamp,
    granted_before: Duration,
    /// The step's timeout has been extended for the time up to this.
    extended_until: Instant,
}

impl StepContext {
    /// Starts a wait that reads at the configured interval.
    pub(crate) fn wait(&self, limit: Limit) -> Wait<'_> {
        self.clock.lock().open_wait();
        let started = Instant::now();
        let mut wait = Wait {
            ctx: self,
            limit,
            interval: self.settings().timing.poll,
            started,
            started_at: now(),
            granted_before: self.clock.lock().granted(),
            extended_until: started,
        };
        wait.set_limit(limit);
        wait
    }

    /// Starts a wait for the cluster to spare the step's node. It allows `grace` for a problem to clear, and the
    /// stability window after that.
    pub(crate) fn wait_for_cluster(&self, grace: Duration) -> Wait<'_> {
        self.wait(Limit::Extra(grace + self.settings().timing.ready_window()))
    }

    /// Records that the step waits for `failure` to clear. Logs the first one, because not every front end shows
    /// progress.
    pub(crate) async fn report_hold(&self, failure: &Failure) {
        let is_first = self.held_by.borrow().is_none();
        self.mark_held(&failure.message);
        if is_first && self.step.kind != pitstop_domain::StepKind::Preflight {
            self.warn(format!("waiting because {}", failure.message)).await;
        }
    }
}

impl Wait<'_> {
    #[must_use]
    pub(crate) fn every(mut self, interval: Duration) -> Self {
        self.set_interval(interval);
        self
    }

    pub(crate) fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Replaces the limit, for a wait whose readings show how long it may take. It still counts from the start.
    pub(crate) fn set_limit(&mut self, limit: Limit) {
        self.limit = limit;
        self.ctx.clock.lock().allow_outage(self.own_timeout().unwrap_or(self.ctx.step.timeout));
    }

    /// Starts the timeout again after progress. The time so far does not count for the step either.
    pub(crate) fn restart(&mut self) {
        self.started = Instant::now();
        self.started_at = now();
        self.granted_before = self.ctx.clock.lock().granted();
        self.extend_step(self.started);
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the timeout with everything that has been added to it.
    pub(crate) fn timeout(&self) -> Duration {
        match self.own_timeout() {
            Some(timeout) => {
                timeout.saturating_add(self.ctx.clock.lock().granted().saturating_sub(self.granted_before))
            }
            None => self.ctx.step.timeout + self.ctx.extra_time(),
        }
    }

    /// Returns when the wait's own timeout expires, if it has one.
    pub(crate) fn deadline(&self) -> Option<Stamp> {
        self.own_timeout().map(|_| self.started_at.plus(self.timeout()))
    }

    /// Returns whether the wait's own timeout has expired. If the step waits on, its timeout still ends that.
    pub(crate) fn is_over(&self) -> bool {
        self.own_timeout().is_some() && self.elapsed() >= self.timeout()
    }

    /// Shows what is awaited until the next reading is due. Fails only if the step is stopped.
    pub(crate) async fn pause(&mut self, progress: impl Into<Progress>) -> Result<(), Failure> {
        let progress = progress.into();
        self.ctx.progress(Progress { deadline: progress.deadline.or(self.deadline()), ..progress });
        self.pause_silently().await
    }

    /// Like [`Self::pause`], for a step that shows its progress in another way.
    pub(crate) async fn pause_silently(&mut self) -> Result<(), Failure> {
        let next_reading = Instant::now() + self.interval;
        if matches!(self.limit, Limit::Extra(_)) && !self.is_over() {
            self.extend_step(next_reading);
        }
        let slept = self.ctx.cancel.run_until_cancelled(tokio::time::sleep_until(next_reading)).await;
        slept.ok_or_else(|| failure!(Cancelled, "stopped while waiting"))
    }

    /// Pauses for a problem that holds the step, or returns it if the wait is over.
    pub(crate) async fn hold(&mut self, problem: Failure) -> Result<(), Failure> {
        if self.is_over() {
            return Err(problem);
        }
        self.ctx.report_hold(&problem).await;
        self.pause(problem.message).await
    }

    fn own_timeout(&self) -> Option<Duration> {
        match self.limit {
            Limit::Step => None,
            Limit::Within(timeout) | Limit::Extra(timeout) => Some(timeout),
        }
    }

    fn extend_step(&mut self, until: Instant) {
        self.ctx.extend(until.saturating_duration_since(self.extended_until));
        self.extended_until = self.extended_until.max(until);
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.ctx.clock.lock().close_wait();
    }
}
