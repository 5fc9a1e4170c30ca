//! The remedies that a console's user applies while a drain waits. Each is a run beside the process's own.

use crate::case::Trigger;
use crate::harness::process::Process;
use parking_lot::Mutex;
use pitstop::domain::{Kind, RunChange, RunEvent, RunId, RunState, RunView};
use pitstop::output::embedding::Embedder as _;
use pitstop_testkit::facts::summarize;
use pitstop_testkit::history::Fact;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Remedies {
    views: Mutex<BTreeMap<RunId, RunView>>,
}

impl Remedies {
    /// Records the event if it belongs to a remedy, and returns whether it does.
    pub fn observe(&self, process: &Process, event: &RunEvent) -> bool {
        let mut views = self.views.lock();
        if let Some(view) = RunView::from_first_event(event).filter(|view| view.kind == Kind::Resolve) {
            views.insert(event.run.clone(), view);
            process.world.history.add(Fact::RemedyStarted { id: event.run.to_string() });
            return true;
        }
        let count = views.len();
        let Some(view) = views.get_mut(&event.run) else { return false };
        view.apply(event);

        match &event.change {
            RunChange::StepStarted { step, .. } => {
                process.reach(Trigger::Step(view.steps[*step].step.kind, count));
            }
            RunChange::StepEnded { .. } => process.print(&format!("remedy: {:?}", event.change)),
            RunChange::Finished { state, left, open, .. } => {
                let has_setting = summarize(view, *state, left.len(), open).has_setting;
                process.print(&format!("remedy: {state:?}, with {left:?}"));
                process.world.history.add(Fact::RemedyEnded { id: event.run.to_string(), has_setting });
                if let Some(chosen) = view.resolve.as_ref().filter(|_| *state == RunState::Done) {
                    process.world.reached.lock().insert(format!("console remedy {}", chosen.remedy));
                }
            }
            _ => {}
        }
        true
    }
}
