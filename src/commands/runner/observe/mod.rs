//! Reports what a runner does: as JSON lines, webhook notifications, metrics and the pod's termination
//! message.
//!
//! Nothing here can fail or delay the run. A problem with one of the outputs is logged.

mod metrics;
mod notices;
mod server;
mod termination;
mod tracker;

pub use metrics::render_metrics;
pub use tracker::Tracker;

use super::{Ending, Runner};
use crate::backend::clock::now;
use crate::backend::kube::UNNAMED_CONTEXT;
use crate::backend::notifier::Notifier;
use crate::cli::GlobalFlags;
use crate::config::NotifyConfig;
use crate::domain::base::secret::redact;
use crate::domain::{Exit, Failure, RunEvent, RunId};
use crate::output::timeline::TimelineFormatter;
use crate::output::{print_error_json, print_json};
use crate::setup::Environment;
use notices::Notices;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

/// Reports a failure that ends a runner before it has an [`Observer`].
pub fn report_failure(failure: &Failure) {
    print_error_json(failure);
    termination::write(&redact(&failure.to_line()));
}

/// Turns the events of a runner's run into its outputs.
pub(super) struct Observer {
    tracker: Arc<Mutex<Tracker>>,
    timeline: TimelineFormatter,
    notices: Notices,
    _server: Option<AbortOnDropHandle<()>>,
}

impl Observer {
    /// Starts serving metrics, if an address is configured. `runner` is `None` if it could not be set up.
    pub(super) fn start(runner: Option<&Runner>, global: &GlobalFlags) -> Self {
        let tracker = Arc::new(Mutex::new(Tracker::default()));
        let server = variable("PITSTOP_METRICS_ADDRESS").and_then(|address| {
            let tracker = Arc::clone(&tracker);
            server::start(&address, move || render_metrics(&tracker.lock()))
                .inspect_err(|error| tracing::warn!("could not serve metrics on {address}: {error}"))
                .ok()
        });

        let notices = match runner {
            Some(runner) => Notices::new(runner.notifier.clone(), runner.policy.context.clone())
                .with_warnings(&runner.backends.settings.service.warnings),
            None => {
                let context = variable("PITSTOP_CLUSTER_NAME").unwrap_or_else(|| UNNAMED_CONTEXT.to_owned());
                Notices::new(fallback_notifier(global), context)
            }
        };
        Self { tracker, timeline: TimelineFormatter::default(), notices, _server: server }
    }

    /// Logs `event`, updates the metrics and sends the notifications that it causes.
    pub(super) fn event(&mut self, event: &RunEvent) {
        if self.timeline.should_emit_json(event) {
            // The journal is the record of the run, so it continues without a log.
            drop(print_json(&event.clone().without_pod_states()));
        }
        let mut tracker = self.tracker.lock();
        let alerts = tracker.apply(event);
        self.notices.update(&tracker, event, alerts);
    }

    /// Writes the termination message, sends the last notification and prints the last line of the log.
    pub(super) async fn finish(self, ending: &Ending) {
        let run = self.tracker.lock().planned_run().map(|run| run.id.clone());
        let mut text = redact(&ending.summary);
        if let Some(run) = &run {
            text = format!("{text}\n{}", next_command(run, ending.exit));
        }
        termination::write(&text);
        self.notices.finish(ending.exit, run.is_some(), &text).await;
        let code = ending.exit.code();
        drop(print_json(&json!({"event": "exit", "at": now(), "run": run, "code": code, "text": text})));
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns a notifier for reporting a failed setup. If the configuration is invalid, only `PITSTOP_WEBHOOK`
/// applies.
fn fallback_notifier(global: &GlobalFlags) -> Notifier {
    Environment::new(global).and_then(|environment| environment.notifier(true)).unwrap_or_else(|_| {
        let defaults = NotifyConfig::default();
        Notifier {
            webhook: defaults.webhook(&variable).ok().flatten(),
            on: defaults.on,
            ..Notifier::default()
        }
    })
}

fn next_command(run: &RunId, exit: Exit) -> String {
    if exit == Exit::HandedOver {
        attach_hint(run)
    } else {
        format!("For details, run {}", crate::cmd!("pitstop runs show {}", run))
    }
}

fn attach_hint(run: &RunId) -> String {
    format!("Attach with {}", crate::cmd!("pitstop runs attach {}", run))
}
