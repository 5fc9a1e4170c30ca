//! Keeps runs going in their own cluster while the console is switched to another context.

use super::msg::Effect;
use super::notices;
use crate::model::Model;
use crate::model::background::BackgroundRun;
use pitstop_domain::RunEvent;

/// Moves the current context's active runs to the background.
pub(super) fn detach(model: &mut Model) {
    let context = model.setup.policy.context.clone();
    let runs = std::mem::take(&mut model.runs).into_iter().filter(|run| !run.state.is_terminal());
    model.background_runs.extend(runs.map(|run| BackgroundRun { context: context.clone(), run }));
}

/// Restores the background runs of the current context, and opens the last one if no run is open.
pub(super) fn reattach(model: &mut Model) {
    let context = &model.setup.policy.context;
    let (restored, background) = std::mem::take(&mut model.background_runs)
        .into_iter()
        .partition(|background| background.context == *context);
    model.background_runs = background;
    model.runs.extend(restored.into_iter().map(|background: BackgroundRun| background.run));
    if model.open.is_none() {
        model.open = model.runs.last().map(|run| run.op);
    }
}

/// Applies `event` to a background run. Returns `None` if the event is not for one.
pub(super) fn handle_event(model: &mut Model, event: &RunEvent) -> Option<Vec<Effect>> {
    let background = model.background_runs.iter_mut().find(|background| background.run.op == event.op)?;
    background.run.apply(event);
    Some(notices::handle_event(model, event))
}

/// Switches to the context of the background run that most needs the user.
pub(super) fn switch_back(model: &Model) -> Vec<Effect> {
    let run = model.background_runs.iter().max_by_key(|run| (run.needs_input(), run.is_live()));
    run.map(|run| Effect::Switch(run.context.clone())).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::update::msg::Msg;
    use crate::update::tests::{emit, type_keys, with_run};
    use crate::update::update;
    use pitstop_domain::base::ids::Generation;
    use pitstop_domain::run::plan::StepKind;
    use pitstop_domain::run::progress::{Outcome, RunChange, RunState};

    #[test]
    fn restores_run_after_switching_context_back() {
        let mut model = with_run(&[StepKind::Cordon, StepKind::Drain]);
        let original_context = model.setup.policy.context.clone();
        update(&mut model, Msg::Connected(Generation(2), "elsewhere".into()));
        assert!(model.runs.is_empty() && model.open.is_none() && model.has_active_runs());
        assert!(type_keys(&mut model, "N").is_empty(), "open the run first");

        emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
        let outcome = Outcome::Done("cordoned".into());
        emit(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 5, caveat: None });

        let effects = emit(&mut model, RunChange::State { state: RunState::Failed, automatic: false });
        assert!(
            model.background_runs[0].needs_input()
                && effects.iter().all(|effect| matches!(effect, Effect::Notify(_)))
        );

        update(&mut model, Msg::Connected(Generation(3), original_context));
        assert!(model.background_runs.is_empty());
        let run = model.open_run().expect("the run is open again");
        assert_eq!((run.state, run.current()), (RunState::Failed, Some(1)));
    }
}
