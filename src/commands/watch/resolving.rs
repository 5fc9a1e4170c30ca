//! `pitstop watch --resolve`: its confirmation, and the tasks that perform its errands.

use super::watcher::{WatchLine, Watcher};
use super::{Detail, NodeSelection};
use crate::backend::clock::now;
use crate::domain::observe::watched_update::assistance::{Errand, ErrandNews, Mandate};
use crate::domain::run::guard::{StandingPermit, required_standing_level};
use crate::domain::{ConfirmLevel, Confirmation, Failure, FailureKind, Policy, WatchedUpdate};
use crate::engine::Backends;
use crate::engine::session::assistant::{self, Assistant};
use crate::output::prompt::{self, LinePrompt};
use crate::output::summary::Summary;
use crate::output::{print_json, print_notice};
use crate::signals::Signals;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const NEWS_CAPACITY: usize = 64;

/// The confirmation with which a watch resolves blocks.
pub struct Resolving {
    policy: Policy,
    permit: StandingPermit,
    mandate: Mandate,
}

impl Resolving {
    /// Prints the workloads that would get a successor, and prompts unless there is a `given` confirmation.
    pub async fn confirm(
        backends: &Backends,
        policy: Policy,
        selection: Option<&NodeSelection>,
        given: Option<Confirmation>,
        detail: Detail,
    ) -> Result<Self, Failure> {
        let level = required_standing_level(&policy)?;
        if given.is_none() && !prompt::is_interactive() {
            return Err(Failure::new(FailureKind::Local, "--resolve requires confirmation")
                .with_hint("cannot prompt without a terminal; use --yes"));
        }

        let offer = Box::pin(assistant::offer(backends, &policy, selection.map(|it| &it.selector))).await?;
        if detail != Detail::Json || given.is_none() {
            let mut summary =
                Summary::new(format!("Start a successor when a PDB blocks a drain in {}", policy.context));
            for (label, text) in offer.rows() {
                summary.add(label, [text]);
            }
            summary.print();
        }

        let permit = match given {
            Some(given) => StandingPermit::grant(&policy, given)?,
            None => prompt_for_permit(&policy, &level).await?,
        };
        if detail == Detail::Json {
            print_json(&WatchLine { event: "covered", at: now(), rest: &offer })?;
        }
        let mandate = Mandate { listed: offer.covered, covers_unlisted: permit.is_by_flag() };
        Ok(Self { policy, permit, mandate })
    }
}

async fn prompt_for_permit(policy: &Policy, level: &ConfirmLevel) -> Result<StandingPermit, Failure> {
    let response = LinePrompt::new().read_line(&prompt::question_for(level)).await?.unwrap_or_default();
    if response != level.text().unwrap_or("y") {
        return Err(Failure::new(FailureKind::Cancelled, "--resolve was not confirmed"));
    }
    StandingPermit::grant(policy, Confirmation::Typed(response))
}

/// The errands in progress. A watch without `--resolve` has none.
pub(super) struct Errands {
    assistant: Option<Assistant>,
    tasks: JoinSet<()>,
    news: Receiver<ErrandNews>,
}

impl Errands {
    pub fn new(backends: &Backends, resolving: Option<Resolving>, update: &mut WatchedUpdate) -> Self {
        let (sender, news) = channel(NEWS_CAPACITY);
        let mut assistant = None;
        if let Some(Resolving { policy, permit, mandate }) = resolving {
            update.assistance.mandate = Some(mandate);
            assistant = Some(Assistant {
                backends: backends.clone(),
                policy,
                permit,
                stop: CancellationToken::new(),
                news: sender,
            });
        }
        Self { assistant, tasks: JoinSet::new(), news }
    }

    pub fn start(&mut self, errands: Vec<Errand>) {
        let Some(assistant) = &self.assistant else { return };
        while self.tasks.try_join_next().is_some() {}
        for errand in errands {
            self.tasks.spawn(Box::pin(assistant.clone().perform(errand)));
        }
    }

    /// This method is cancel safe.
    pub async fn next_news(&mut self) -> Option<ErrandNews> {
        self.news.recv().await
    }

    /// Undoes the remedies in progress, and returns whether any remedy has left an edit in effect.
    ///
    /// The terminal may be gone by now, so a failure to print does not stop this.
    pub async fn finish(mut self, watcher: &mut Watcher, signals: &mut Signals) -> bool {
        let Some(assistant) = self.assistant.take() else { return false };
        assistant.stop.cancel();
        // The news ends when its last sender is dropped.
        drop(assistant);
        if watcher.rolling_update.assistance.has_running_remedy() {
            print_notice("undoing the remedies in progress (interrupt again to quit immediately)");
        }

        loop {
            let news = tokio::select! {
                biased;
                news = self.news.recv() => news,
                () = signals.next() => None,
            };
            let Some(news) = news else { break };
            watcher.rolling_update.apply_errand_news(news, now());
            let _ = watcher.emit_timeline(now());
        }

        let update = &watcher.rolling_update;
        let mut left: Vec<String> = update.assistance.unrestored().cloned().collect();
        left.extend(
            update
                .assistance
                .running()
                .map(|text| format!("not undone: {text}; see {}", crate::cmd!("pitstop runs"))),
        );
        // A result has said all this.
        if update.result().is_none() && watcher.detail == Detail::Json {
            let _ = left.iter().try_for_each(|text| watcher.emit("leftover", text));
        } else if update.result().is_none() {
            update.describe_remedies().iter().for_each(|line| print_notice(line));
        }
        !left.is_empty()
    }
}
