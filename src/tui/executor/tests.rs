//! Background tasks that panic.

use super::*;
use crate::backend::notifier::Notifier;
use crate::console::model::Setup;

fn executor() -> Executor {
    Executor::new(&ConsoleOptions {
        setup: Setup::default(),
        connect: Arc::new(|_| std::future::pending().boxed()),
        unfinished: Vec::new(),
        notifier: Notifier::default(),
        kubeconfig: None,
        config: None,
        demo: None,
        state_dir: "unused".into(),
    })
}

async fn next(executor: &mut Executor) -> TaskResult {
    tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, executor.next()).await.expect("the panic is reported")
}

#[tokio::test(start_paused = true)]
async fn panicked_takeover_fails_its_operation() {
    let mut executor = executor();
    executor.spawn_launch(OpId(7), async { panic!("injected") });
    let TaskResult::Launched(op, result) = next(&mut executor).await else {
        panic!("no result for the takeover")
    };
    let Some(Msg::RunLost(OpId(7), report)) = executor.handle_launch(op, result) else {
        panic!("the operation still waits")
    };
    assert_eq!(report.kind, FailureKind::Unexpected);
}

#[tokio::test(start_paused = true)]
async fn other_panicked_task_is_logged() {
    let mut executor = executor();
    executor.journal_tasks.spawn(async { panic!("injected") });
    let TaskResult::Msg(Msg::Log(line)) = next(&mut executor).await else { panic!("no log line") };
    assert!(line.level == Level::Error && line.text.contains("injected"), "{line:?}");
}
