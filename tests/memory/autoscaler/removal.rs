//! An autoscaler may remove a node that is drained, finished or not started yet.

use super::*;
use pitstop::domain::run::result::RunResult;
use pitstop::domain::{RollGroup, RunChange, RunState, StepKind};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::User;

#[tokio::test(start_paused = true)]
async fn result_of_a_drain_names_the_annotation_that_keeps_the_node() {
    let guards = ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];
    let cases = [
        (Some(KINDS[0]), None, Some(guards[0])),
        (Some(KINDS[1]), None, Some(guards[1])),
        (Some(KINDS[0]), Some(guards[0]), None),
        (Some(KINDS[0]), Some(guards[1]), Some(guards[0])),
        (None, None, None),
    ];
    for (autoscaler, annotation, named) in cases {
        let env = cluster(autoscaler, "").await;
        if let Some(key) = annotation {
            let annotate = |node: &mut Value| node["metadata"]["annotations"][key] = "true".into();
            env.sim.store().modify(&NODES, "", "worker-1", annotate).unwrap();
        }

        let (view, _) = User::new(&env.backends).automatic(true).begin(&drain()).await.finish().await;
        let notes = view.goal.as_ref().map(|goal| goal.notes.concat()).unwrap_or_default();
        assert_eq!(
            guards.into_iter().find(|key| notes.contains(key)),
            named,
            "{autoscaler:?} {annotation:?}"
        );
    }
}

fn roll() -> Request {
    crate::interrupted::repeated::request(&["worker-1", "worker-2", "worker-3", "worker-4"])
}

#[tokio::test(start_paused = true)]
async fn next_node_becomes_the_canary_if_the_first_is_removed() {
    for is_removed in [true, false] {
        let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 4\n[autoscaler]\n");
        sleep(Duration::from_secs(15)).await;
        let mut driver = User::new(&env.backends).automatic(true).begin(&roll()).await;
        driver.next_event().await;
        let steps: Vec<StepKind> = driver.view().steps.iter().map(|view| view.step.kind).collect();
        let is_node_done = |change: &RunChange| matches!(change, RunChange::StepEnded { step, .. } if steps[*step] == StepKind::NodeRun);
        driver.wait_until(is_node_done).await;

        let first = driver.view().roll.as_ref().unwrap().node_runs[0].node.clone();
        if is_removed {
            env.sim.store().delete(&NODES, "", first.as_str(), &DeleteOptions::default()).unwrap();
        }

        let (view, _) = driver.finish().await;
        assert_eq!(view.state, RunState::Done);
        let node_runs = &view.roll.as_ref().unwrap().node_runs;
        let canary = node_runs.iter().position(|node_run| node_run.group == RollGroup::Canary);
        assert_eq!(canary, Some(usize::from(is_removed)));
        assert_eq!(RunResult::of(&view).warnings, []);
    }
}

#[tokio::test(start_paused = true)]
async fn roll_continues_while_the_autoscaler_removes_empty_nodes() {
    for kind in KINDS {
        for idle in ["30s", "70s", "2m"] {
            let autoscaler = format!("[autoscaler]\n{kind}\nmin = 2\nscale_down = '{idle}'\n");
            let env = TestEnv::new(&format!("[size]\ncontrol_planes = 1\nworkers = 4\n{autoscaler}"));
            sleep(Duration::from_secs(15)).await;
            assert_eq!(with_yes(&env.backends, roll()).await, Exit::Done, "{kind} {idle}");
            assert!(env.nodes().len() < 5, "{kind} {idle}: a node was removed");
            assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn result_of_a_roll_names_the_nodes_that_have_joined_meanwhile() {
    for (memory, has_joined) in [("7Gi", true), ("1Gi", false)] {
        let env = cluster(Some(KINDS[0]), &app("web", GUARDED).replace("7Gi", memory)).await;
        let roll = crate::interrupted::repeated::request(&["worker-1", "worker-2"]);
        let (view, _) = User::new(&env.backends).automatic(true).begin(&roll).await.finish().await;
        let notes = view.goal.as_ref().map(|goal| goal.notes.concat()).unwrap_or_default();
        assert_eq!((view.state, notes.contains("joined meanwhile")), (RunState::Done, has_joined), "{notes}");
    }
}
