//! The console's I/O layer, which feeds messages to `update` and executes its effects.
//!
//! This is the only part of the console with tasks, channels, a terminal or a clock. `run` opens the real
//! terminal. Tests call `app::run_event_loop` with their own terminal and input stream.

mod alerts;
pub mod app;
mod background;
mod checks;
mod child;
mod connection;
pub mod control;
pub mod demo;
mod evidence;
mod executor;
mod fetch;
mod forecasts;
mod history;
mod hosts;
mod input;
pub mod launch;
mod plugins;
mod pods;
mod preflight;
mod probe;
mod recordings;
pub mod replay;
mod secret;
pub mod terminal;
mod timeline_store;

pub use history::unfinished_run;

use crate::backend::clock::now;
use crate::backend::notifier::Notifier;
use crate::console::model::Setup;
use crate::console::{Model, UnfinishedRun};
use crate::domain::{CommandTarget, Failure, FailureKind};
use crate::engine::Backends;
use futures::future::BoxFuture;
use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use std::fmt;
use std::io::{self, BufWriter};
use std::path::PathBuf;
use std::sync::Arc;

/// Builds the backends from the kubeconfig, for the given context or else the current one. Called at startup
/// and on every reconnect.
pub type ConnectBackends =
    Arc<dyn Fn(Option<String>) -> BoxFuture<'static, Result<Backends, Failure>> + Send + Sync>;

/// Options for starting the console.
#[derive(Clone)]
pub struct ConsoleOptions {
    /// The theme, key bindings, policy, drain options and demo text. The policy's context is filled in on
    /// connect.
    pub setup: Setup,
    pub connect: ConnectBackends,
    /// Runs that earlier processes left unfinished.
    pub unfinished: Vec<UnfinishedRun>,
    pub notifier: Notifier,
    /// An explicit kubeconfig path, or `None` to use the default locations.
    pub kubeconfig: Option<PathBuf>,
    /// An explicit configuration path, or `None` to use the default location.
    pub config: Option<PathBuf>,
    pub state_dir: PathBuf,
    pub demo: Option<demo::Demo>,
}

impl fmt::Debug for ConsoleOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleOptions").field("setup", &self.setup).finish_non_exhaustive()
    }
}

/// Runs the console until the user quits.
///
/// Returns lines that describe any interrupted runs, for the caller to print. Fails if the terminal cannot be
/// used.
pub async fn run(options: ConsoleOptions) -> Result<Vec<String>, Failure> {
    let terminal_failure = |error: io::Error| {
        Failure::new(FailureKind::Local, format!("could not initialize the terminal: {error}"))
            .with_hint("the console requires an interactive terminal; for scripts, see pitstop --help")
    };
    let guard = terminal::TerminalGuard::enter(&options.setup).map_err(terminal_failure)?;
    let backend = CrosstermBackend::new(BufWriter::with_capacity(1 << 16, io::stdout()));
    let mut screen = Terminal::new(backend).map_err(terminal_failure)?;
    let size = screen.size().map_err(terminal_failure)?;
    let model = Model::new(options.setup.clone(), (size.width, size.height), now());
    let input = input::events();
    input::spawn_exit_watchdog();

    let result = Box::pin(app::run_event_loop(&mut screen, model, input, options, control::Stdout)).await;
    input::set_signal_state(input::SignalState::Exited);
    drop(guard);
    result.map(|model| exit_summary(&model)).map_err(terminal_failure)
}

/// Describes each interrupted run, starting with the commands that resume or undo it.
fn exit_summary(model: &Model) -> Vec<String> {
    use crate::domain::run::progress::RunState;
    use crate::domain::run::undo::unfinished_run_leftovers;

    let all = model.runs.iter().chain(model.background_runs.iter().map(|away| &away.run));
    let mut stopped =
        all.filter(|run| run.state != RunState::Done && run.state != RunState::Aborted).peekable();
    if model.setup.demo.is_some() {
        // Print no commands, because they would act on the real cluster in the kubeconfig.
        let message = "The simulated cluster was deleted; nothing to clean up.".to_owned();
        return stopped.peek().map(|_| message).into_iter().collect();
    }

    let mut lines = Vec::new();
    if model.has_unsent_notification {
        lines.push("A notification was not sent; check the webhook's URL and its server".to_owned());
    }

    for run in stopped {
        let away = model.background_runs.iter().find(|away| away.run.id == run.id);
        let _target = away.map(|away| CommandTarget::current().for_context(&away.context).enter());
        if run.contact.is_some() && run.ended.is_none() {
            lines.push(format!(
                "Detached from {}; the run was not stopped",
                crate::console::widgets::labels::run_title(run)
            ));
            lines.push(format!("  attach:  {}", crate::cmd!("pitstop runs attach {}", run.id)));
            continue;
        }

        let step = run.current().and_then(|step| run.steps.get(step));
        let at_step = step.map(|view| format!(" at {}", view.step.kind.label())).unwrap_or_default();
        lines.push(format!("{} was interrupted{at_step}", crate::console::widgets::labels::run_title(run)));

        let leftovers = match run.ended {
            Some(_) => run.leftovers(),
            // The run was still active when the grace period expired.
            None => unfinished_run_leftovers(run, RunState::Interrupted),
        };

        lines.push(format!("  resume:  {}", crate::cmd!("pitstop runs resume {}", run.id)));
        lines.push(format!("  undo:    {}", crate::cmd!("pitstop runs abort {}", run.id)));
        // Omit the kubectl command, which could be wrong because the node's current state is unknown.
        lines.extend(leftovers.iter().map(|leftover| match &leftover.change {
            Some(crate::domain::Change::Borrow(change)) => format!("  changed: {}", change.describe()),
            _ => format!("  changed: {}", leftover.description),
        }));
    }
    lines
}
