//! Tests for migrating to another cluster. Automated checks run on their own, manual steps need confirmation
//! even in automatic mode, and removing the old cluster requires its name and the end of the retention
//! period.

use pitstop::backend::clock::now;
use pitstop::backend::dial::Dialer;
use pitstop::domain::health::probe::{ProbeSpec, ProbeTarget, ReportTrigger};
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, StepState};
use pitstop::engine::probe::ProbeRunner;
use pitstop::engine::{CommandSpec, PlanInput, journal, plan};
use pitstop::sim::api::faults::ServiceFault;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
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
    let steps = plan(&request, &plan_input);
    let last = steps.steps.len() - 1;

    let mut run =
        User::new(&env.backends).confirming(Confirmation::Key).automatic(false).begin(&request).await.run;
    let mut step = 0;
    let mut rejections = Vec::new();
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

const WEB: &str = "[size]\ncontrol_planes = 1\nworkers = 1\n\
    [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nport = 80\n";

/// Starts two clusters. The first has a Service probe, and reaches the second as context `green`.
fn blue_and_green() -> (TestEnv, TestEnv) {
    let mut blue = TestEnv::new(WEB);
    let green = TestEnv::new(WEB);
    let mut spec = ProbeSpec::new(ProbeTarget::parse("service://shop/web:80/").expect("a target"));
    spec.pace.count = 12;
    let cluster = green.backends.cluster.clone();
    let probes = ProbeRunner::new(vec![spec], &blue.backends.cluster, &Dialer::tcp()).expect("probes");
    blue.backends.probes = probes.with_connector(Arc::new(move |context: String| {
        assert_eq!(context, "green");
        Box::pin(std::future::ready(Ok(cluster.clone())))
    }));
    blue.backends.settings.service.program =
        ["sh", "-c", "echo \"$0 $2 passed\""].map(str::to_owned).to_vec();
    (blue, green)
}

fn set_failing(env: &TestEnv, failure_percent: u32) {
    let fault = ServiceFault { failure_percent, code: 503, ..ServiceFault::default() };
    env.sim.faults().set_service_fault("shop", "web", fault, None);
}

/// Confirms every step and retries failed ones. `on_end` receives each result. Returns how many of the
/// background probes' requests failed.
async fn migrate(env: &TestEnv, mut on_end: impl FnMut(usize, Outcome)) -> Option<u64> {
    let request = Request { to: Some("green".into()), ..Request::new(Kind::Move, Vec::new()) };
    let mut run =
        User::new(&env.backends).confirming(Confirmation::Key).automatic(false).begin(&request).await.run;
    let mut step = 0;
    let mut failed = None;
    while let Some(event) = run.events.recv().await {
        let command = match event.change {
            RunChange::StepEnded { step: ended, outcome, .. } => {
                step = ended + usize::from(!matches!(outcome, Outcome::Failed(_)));
                on_end(ended, outcome);
                continue;
            }
            RunChange::Measured { moment: ReportTrigger::End, probes } => {
                failed = Some(probes[0].whole.failed);
                continue;
            }
            RunChange::State { state: RunState::Failed, .. } => RunCommand::Retry,
            RunChange::State { state: RunState::Waiting, .. } if step < 7 => RunCommand::Confirm(step),
            RunChange::State { state: RunState::Waiting, .. } => {
                // Give the background probes time for a few requests.
                tokio::time::sleep(Duration::from_secs(1)).await;
                RunCommand::Named { step, name: "sim".into() }
            }
            _ => continue,
        };
        run.commands.send(command).await.expect("it listens");
    }
    failed
}

#[tokio::test]
async fn interrupted_migration_lists_the_manual_steps_that_were_done() {
    let (env, _green) = blue_and_green();
    let request = Request { to: Some("green".into()), ..Request::new(Kind::Move, Vec::new()) };
    let mut run =
        User::new(&env.backends).confirming(Confirmation::Key).automatic(false).begin(&request).await.run;
    let mut next = 0;
    let mut remaining = Vec::new();
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::StepEnded { step, .. } => next = step + 1,
            RunChange::State { state: RunState::Waiting, .. } if next > 4 => run.cancel.cancel(),
            RunChange::State { state: RunState::Waiting, .. } => {
                run.commands.send(RunCommand::Confirm(next)).await.expect("it listens");
            }
            RunChange::Finished { left, .. } => remaining = left,
            _ => {}
        }
    }

    assert!(
        matches!(&remaining[..], [_, last] if last.ends_with("switch traffic to green")),
        "{remaining:?}"
    );
}

#[tokio::test]
async fn new_cluster_is_probed_before_and_after_the_switch() {
    let (blue, green) = blue_and_green();
    set_failing(&green, 100);

    let mut results = Vec::new();
    migrate(&blue, |step, outcome| {
        // The application fails on the first attempt of each measurement.
        set_failing(&green, if matches!(outcome, Outcome::Failed(_)) || step >= 5 { 0 } else { 100 });
        match outcome {
            Outcome::Failed(failure) => results.push(format!("{step} failed: {}", failure.to_line())),
            Outcome::Done(text) | Outcome::Warned(text) if step == 3 || step == 5 => {
                results.push(format!("{step} {text}"));
            }
            _ => {}
        }
    })
    .await;

    let expected = [
        ("3 failed: the applications are not ready for traffic on green", "| green 12 of 12 failed"),
        ("3 probe ", "| green p95"),
        ("5 failed: the applications do not respond on green", "switch traffic back to sim"),
        ("5 probe ", "check of green: check green passed"),
    ];
    assert_eq!(results.len(), expected.len(), "{results:#?}");

    for (result, (start, part)) in results.iter().zip(expected) {
        assert!(result.starts_with(start) && result.contains(part), "{result}");
    }
}

#[tokio::test]
async fn old_cluster_is_not_probed_after_the_switch_and_its_removal_is_verified() {
    let (mut blue, _green) = blue_and_green();
    let marker = blue.dir.path().join("destroyed");
    let argv = vec!["ls".to_owned(), marker.display().to_string()];
    blue.backends.settings.service.move_check = Some(CommandSpec { argv, timeout: Duration::from_mins(1) });

    let mut last = Vec::new();
    let failed = migrate(&blue, |step, outcome| match step {
        5 => set_failing(&blue, 100),
        7 => {
            std::fs::write(&marker, "").expect("a file");
            last.push(outcome);
        }
        _ => {}
    })
    .await;

    assert_eq!(failed, Some(0));
    assert!(
        matches!(&last[..], [Outcome::Failed(_), Outcome::Done(text)] if text.contains("verified by ls")),
        "{last:?}"
    );
}
