//! Keeps runs going in their own cluster while the console is switched to another context.

use super::notices;
use crate::console::away::AwayRun;
use crate::console::model::Model;
use crate::console::msg::Effect;
use crate::domain::run::RunEvent;

/// Moves the current context's active runs to the background.
pub(super) fn leave(model: &mut Model) {
    let context = model.setup.policy.context.clone();
    let runs = std::mem::take(&mut model.runs).into_iter().filter(|run| !run.state.is_over());
    model.away.extend(runs.map(|run| AwayRun { context: context.clone(), run }));
}

/// Restores the background runs of the current context, and opens the last one if no run is open.
pub(super) fn come_back(model: &mut Model) {
    let here = &model.setup.policy.context;
    let (back, away) = std::mem::take(&mut model.away).into_iter().partition(|away| away.context == *here);
    model.away = away;
    model.runs.extend(back.into_iter().map(|away: AwayRun| away.run));
    if model.open.is_none() {
        model.open = model.runs.last().map(|run| run.op);
    }
}

/// Applies `event` to a background run. Returns `None` if the event is not for one.
pub(super) fn event(model: &mut Model, event: &RunEvent) -> Option<Vec<Effect>> {
    let away = model.away.iter_mut().find(|away| away.run.op == event.op)?;
    away.run.apply(event);
    Some(notices::hear_away(model, event))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::msg::Msg;
    use crate::console::update::tests::{keys, tell, with_run};
    use crate::console::update::update;
    use crate::domain::ids::Generation;
    use crate::domain::plan::StepKind;
    use crate::domain::run::{Outcome, RunChange, RunState};

    #[test]
    fn a_run_keeps_its_cluster_and_is_there_again_when_the_console_comes_back() {
        let mut model = with_run(&[StepKind::Cordon, StepKind::Drain]);
        let home = model.setup.policy.context.clone();
        update(&mut model, Msg::Joined(Generation(2), "elsewhere".into()));
        assert!(model.runs.is_empty() && model.open.is_none() && model.is_at_work());
        assert!(keys(&mut model, "N").is_empty(), "open the run first");
        tell(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
        let outcome = Outcome::Done("cordoned".into());
        tell(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 5 });
        let effects = tell(&mut model, RunChange::State { state: RunState::Failed, automatic: false });
        assert!(model.away[0].waits() && effects.iter().all(|effect| matches!(effect, Effect::Tell(_))));
        update(&mut model, Msg::Joined(Generation(3), home));
        assert!(model.away.is_empty());
        let run = model.open_run().expect("the run is open again");
        assert_eq!((run.state, run.current()), (RunState::Failed, Some(1)));
    }
}
