//! The only place of the console with tasks, channels, a terminal and a clock: feeds the core with messages and carries
//! out its effects.
//!
//! [`run`] opens the real terminal; [`drive`](app::drive) is the same application on any terminal and any stream of
//! input, as tests use it.

pub mod app;
mod background;
mod executor;
mod guest;
mod hosts;
mod input;
mod observers;
pub mod outside;
mod past;
mod plugins;
mod pods;
mod preflight;
mod probe;
mod recordings;
pub mod replay;
mod secret;
mod story_writer;
mod terminal;

pub use past::unfinished_run;

use crate::backend::clock::now;
use crate::backend::notifier::Notifier;
use crate::console::model::{Model, Setup};
use crate::console::msg::UnfinishedRun;
use crate::domain::command::CommandTarget;
use crate::domain::report::{FailureKind, Report};
use crate::engine::Backends;
use futures::future::BoxFuture;
use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use std::fmt;
use std::io::{self, BufWriter};
use std::path::PathBuf;
use std::sync::Arc;

/// Prepares the back ends from the kubeconfig, for its current context or the one that is named; asked at the start and for every
/// reconnect.
pub type ConnectBackends =
    Arc<dyn Fn(Option<String>) -> BoxFuture<'static, Result<Backends, Report>> + Send + Sync>;

#[derive(Clone)]
pub struct ConsoleOptions {
    /// Looks, keys, policy (its context is filled in), how drains are set, words for a demo.
    pub setup: Setup,
    pub connect: ConnectBackends,
    /// Runs of earlier processes that did not end.
    pub unfinished: Vec<UnfinishedRun>,
    pub notifier: Notifier,
    /// The kubeconfig that was named; `None` = the usual ones.
    pub kubeconfig: Option<PathBuf>,
    /// The configuration that was named; `None` = the usual one.
    pub config: Option<PathBuf>,
    pub state_dir: PathBuf,
}

impl fmt::Debug for ConsoleOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleOptions").field("setup", &self.setup).finish_non_exhaustive()
    }
}

/// Opens the console and returns when it was quit: lines about what was interrupted, to be printed below the
/// engineer's prompt.
pub async fn run(options: ConsoleOptions) -> Result<Vec<String>, Report> {
    let trouble = |error: io::Error| {
        Report::new(FailureKind::Local, format!("the terminal cannot be used: {error}"))
            .hint("the console needs an interactive terminal; see `pitstop run` for work without one")
    };
    let guard = terminal::TerminalGuard::enter(&options.setup).map_err(trouble)?;
    let backend = CrosstermBackend::new(BufWriter::with_capacity(1 << 16, io::stdout()));
    let mut screen = Terminal::new(backend).map_err(trouble)?;
    let size = screen.size().map_err(trouble)?;
    let model = Model::new(options.setup.clone(), (size.width, size.height), now());
    let input = input::events();
    input::end_when_stuck();
    let ended = app::drive(&mut screen, model, input, options, outside::Stdout).await;
    input::heed(input::SignalState::Ended);
    drop(guard);
    ended.map(|model| last_words(&model)).map_err(trouble)
}

/// What is said of runs that were interrupted, once the screen is gone: how to go on with them comes first.
fn last_words(model: &Model) -> Vec<String> {
    use crate::domain::run::RunState;
    use crate::domain::undo::{left_unsaid, words};
    let all = model.runs.iter().chain(model.away.iter().map(|away| &away.run));
    let mut stopped =
        all.filter(|run| run.state != RunState::Done && run.state != RunState::Aborted).peekable();
    if model.setup.demo.is_some() {
        // a command would meet whatever cluster the kubeconfig names
        let words = "The simulated cluster is gone; nothing to clean up.".to_owned();
        return stopped.peek().map(|_| words).into_iter().collect();
    }
    let mut lines = Vec::new();
    for run in stopped {
        let away = model.away.iter().find(|away| away.run.id == run.id);
        let _target = away.map(|away| CommandTarget::current().for_context(&away.context).enter());
        let step = run.current().and_then(|step| run.steps.get(step));
        let at = step.map(|view| format!(" at {}", view.step.kind.label())).unwrap_or_default();
        lines.push(format!("{} was interrupted{at}", super::view::title_of(run)));
        let left = match run.ended {
            Some(_) => run.left.clone(),
            // its task was still at work when the patience was over
            None => words(left_unsaid(run, RunState::Interrupted)),
        };
        lines.push(format!("  resume:  {}", crate::cmd!("pitstop runs resume {}", run.id)));
        lines.push(format!("  undo:    {}", crate::cmd!("pitstop runs abort {}", run.id)));
        // what a node is like is not known here: a command for it alone could be wrong
        lines.extend(left.iter().map(|left| {
            let what = left.split_once(": kubectl").map_or(left.as_str(), |(what, _)| what);
            format!("  changed: {what}")
        }));
    }
    lines
}
