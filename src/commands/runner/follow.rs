//! Follows a run inside a Job.

use super::{Ending, Runner};
use crate::commands::headless::Exit;
use crate::commands::headless::notifications::RunNotifier;
use crate::domain::{RunEvent, RunState, RunView};
use crate::engine::Run;

impl Runner {
    /// Follows `run` to its end.
    pub(super) async fn follow(&self, mut run: Run, observe: &mut (dyn FnMut(&RunEvent) + Send)) -> Ending {
        let mut notifier = RunNotifier::new(self.notifier.clone(), self.policy.context.clone());
        let mut view: Option<RunView> = None;
        while let Some(event) = run.events.recv().await {
            match &mut view {
                Some(view) => view.apply(&event),
                None => view = RunView::from_first_event(&event),
            }
            observe(&event);
            if let Some(view) = &view {
                notifier.handle_change(view, &event.change);
            }
        }
        notifier.finish().await;
        let state = view.map_or(RunState::Failed, |view| view.state);
        let exit = if state == RunState::Done { Exit::Done } else { Exit::Error };
        Ending::new(exit, format!("run {} {}", run.id, state.verb_phrase()))
    }
}
