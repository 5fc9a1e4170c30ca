//! Which snapshot a restore uses, and what a run leaves on the user's machine.

use pitstop::commands::plan::restore::{RestoreRequest, plan_restore};
use pitstop::domain::{Kind, Request, RunView};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

async fn play(env: &TestEnv, request: &Request) -> RunView {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.abandon();
    driver.finish().await.0
}

#[tokio::test(start_paused = true)]
async fn restore_prefers_the_higher_revision_to_the_later_snapshot() {
    for (lag, is_survivor_chosen) in [(500_000, false), (0, true)] {
        let env = TestEnv::new(&format!("node = [{{ name = 'cp-3', etcd = {{ lag = {lag} }} }}]\n"));
        let snapshot = Request::new(Kind::Snapshot, Vec::new());
        play(&env, &snapshot).await;
        env.set_member_stopped("cp-1", true);
        env.set_member_stopped("cp-2", true);
        sleep(Duration::from_secs(30)).await;
        play(&env, &snapshot).await;

        let plan = Box::pin(plan_restore(&env.backends, &RestoreRequest::default())).await.expect("a plan");
        let notes = &plan.recipe.notes;
        assert_eq!(plan.file.meta.has_quorum, !is_survivor_chosen, "{notes:?}");
        assert_eq!(notes.iter().any(|note| note.contains("the later snapshot")), !is_survivor_chosen);
    }
}
