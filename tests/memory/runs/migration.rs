//! Tests for migrating to another cluster. Automated checks run on their own, manual steps need confirmation even in
//! automatic mode, and removing the old cluster requires its name and the end of the retention period.

use crate::test_env::TestEnv;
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
async fn migration_confirms_and_journals_each_step() {
    let mut env = TestEnv::new("default");
    let program = ["sh", "-c", "echo \"$2: 18 of 18\"; test \"$0\" = check || exit 2"].map(str::to_owned);
    env.backends.settings.service.program = program.to_vec();
    let old_context = env.backends.settings.context.clone();
    let plan_input = PlanInput::fetch(&env.backends).await.expect("a cluster");
    let retention = Duration::from_secs(2);
    let request = Request {
        to: Some("staging".into()),
        keep_until: Some(now().plus(retention)),
        ..Request::new(Kind::Move, Vec::new())
    };
    let guard_input = GuardInput { cluster: Some(&plan_input.cluster), lock: None };
    let permit = grant(&Policy::default(), &request, guard_input, Confirmation::Key).expect("a permit");
    let steps = plan(&request, &plan_input);
    let last = steps.steps.len() - 1;
    let mut run = start(env.backends.clone(), steps, permit, OpId(1), false);
    let (mut step, mut rejections) = (0, Vec::new());
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::StepEnded { step: ended, .. } => step = ended + 1,
            RunChange::Noted { step, text, .. } if step == last => rejections.push(text),
            RunChange::State { state: RunState::Waiting, .. } => {
                let command = match (step == last, rejections.len()) {
                    (false, _) => RunCommand::Automatic,
                    (true, 1) => {
                        tokio::time::sleep(retention).await;
                        RunCommand::Confirm(step)
                    }
                    (true, _) => RunCommand::Named { step, name: old_context.clone() },
                };
                run.commands.send(command).await.expect("it listens");
            }
            _ => {}
        }
    }
    assert!(
        rejections[0].starts_with("cannot start before ") && rejections[1].starts_with("to confirm, type "),
        "{rejections:?}"
    );
    let records = journal::list(&env.backends.settings.state_dir);
    let record = records.first().expect("a journal").as_ref().expect("readable");
    assert_eq!((record.state(), record.describe_leftovers().len()), (RunState::Done, 0));
    assert!(record.header.run.as_str().starts_with("move-cluster-"));
    let view = record.view.as_ref().expect("a view");
    let ended = |index: usize| match &view.steps[index].state {
        StepState::Ended(outcome, _) => outcome.clone(),
        state => panic!("{state:?}"),
    };
    assert!(
        matches!(ended(0), Outcome::Done(message) if message.contains("every node in staging is Ready") && message.ends_with("18 of 18"))
    );
    assert!(
        matches!(ended(1), Outcome::Warned(message) if message.starts_with("could not ")),
        "{:?}",
        ended(1)
    );
    let holder = &env.backends.settings.holder;
    assert!(
        matches!(ended(4), Outcome::Done(message) if message == format!("switch traffic to staging: confirmed by {holder}"))
    );
}
