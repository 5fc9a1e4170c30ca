//! Tests for migrating to another cluster. Automated checks run on their own, manual steps need confirmation even in
//! automatic mode, and removing the old cluster requires its name and the end of the retention period.

use crate::stage::Stage;
use pitstop::backend::clock::now;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::OpId;
use pitstop::domain::plan::Kind;
use pitstop::domain::run::{Outcome, RunChange, RunCommand, RunState, StepState};
use pitstop::engine::{PlanInput, journal, plan, start};
use std::time::Duration;

// This test spawns real processes, so the clock is not paused.
#[tokio::test]
async fn each_part_of_a_move_is_confirmed_and_kept() {
    let mut stage = Stage::new("default");
    let program = ["sh", "-c", "echo \"$2: 18 of 18\"; test \"$0\" = check || exit 2"].map(str::to_owned);
    stage.backends.settings.service.program = program.to_vec();
    let old = stage.backends.settings.context.clone();
    let facts = PlanInput::read(&stage.backends).await.expect("a cluster");
    let stays = Duration::from_secs(2);
    let request = Request {
        to: Some("staging".into()),
        keep_until: Some(now().plus(stays)),
        ..Request::new(Kind::Move, Vec::new())
    };
    let world = GuardInput { cluster: Some(&facts.cluster), lock: None };
    let permit = grant(&Policy::default(), &request, world, Confirmation::Key).expect("a permit");
    let steps = plan(&request, &facts);
    let last = steps.steps.len() - 1;
    let mut run = start(stage.backends.clone(), steps, permit, OpId(1), false);
    let (mut step, mut refused) = (0, Vec::new());
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::StepEnded { step: ended, .. } => step = ended + 1,
            RunChange::Noted { step, text, .. } if step == last => refused.push(text),
            RunChange::State { state: RunState::Waiting, .. } => {
                let order = match (step == last, refused.len()) {
                    (false, _) => RunCommand::Automatic,
                    (true, 1) => {
                        tokio::time::sleep(stays).await;
                        RunCommand::Confirm(step)
                    }
                    (true, _) => RunCommand::Named { step, name: old.clone() },
                };
                run.commands.send(order).await.expect("it listens");
            }
            _ => {}
        }
    }
    assert!(refused[0].starts_with("not before ") && refused[1].starts_with("type "), "{refused:?}");
    let kept = journal::list(&stage.backends.settings.state_dir);
    let record = kept.first().expect("a journal").as_ref().expect("readable");
    assert_eq!((record.state(), record.left().len()), (RunState::Done, 0));
    assert!(record.header.run.as_str().starts_with("move-cluster-"));
    let view = record.view.as_ref().expect("a view");
    let ended = |at: usize| match &view.steps[at].state {
        StepState::Ended(outcome, _) => outcome.clone(),
        state => panic!("{state:?}"),
    };
    assert!(
        matches!(ended(0), Outcome::Done(words) if words.contains("staging is up") && words.ends_with("18 of 18"))
    );
    assert!(matches!(ended(1), Outcome::Warned(words) if words.starts_with("not so yet")), "{:?}", ended(1));
    let by = &stage.backends.settings.holder;
    assert!(
        matches!(ended(4), Outcome::Done(words) if words == format!("the traffic goes to staging: by the word of {by}"))
    );
}
