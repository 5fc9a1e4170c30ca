//! A roll's result names the replicated applications that it has left on one node.

use pitstop::domain::{Kind, Request, RollOptions, RunState};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;

/// Rolls two workers, and returns the note about crowded applications.
async fn note_after_roll(workers: usize, nodes: &str, workloads: &[&str]) -> Option<String> {
    let workloads: Vec<String> = workloads
        .iter()
        .map(|fields| format!("{{ kind = 'Deployment', namespace = 'shop', {fields} }}"))
        .collect();
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = {workers} }}\nnode = [{nodes}]\nworkload = [{}]",
        workloads.join(", ")
    ));
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
    let mut driver = User::new(&env.backends).begin(&request).await;
    driver.abandon();

    let (view, _) = driver.finish().await;
    assert_eq!(view.state, RunState::Done);
    view.goal.into_iter().flat_map(|goal| goal.notes).find(|note| note.contains("shop/"))
}

#[tokio::test(start_paused = true)]
async fn replicas_on_one_node_are_named_with_the_command() {
    let workloads = [
        "name = 'web', replicas = 2",
        "name = 'single'",
        "name = 'pinned', replicas = 2, node_selector = { disk = 'fast' }",
    ];
    let nodes = "{ name = 'worker-1', labels = { disk = 'fast' } }";
    let note = note_after_roll(2, nodes, &workloads).await.expect("a note");

    assert!(note.ends_with("-n shop rollout restart deployment/web"), "{note}");
    assert!(!note.contains("single") && !note.contains("pinned"), "{note}");
}

#[tokio::test(start_paused = true)]
async fn replicas_that_are_still_spread_are_not_named() {
    assert_eq!(note_after_roll(3, "", &["name = 'web', replicas = 6"]).await, None);
}
