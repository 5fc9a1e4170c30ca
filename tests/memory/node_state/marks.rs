//! Each of a run's marks is removed or reported, whatever another user does to its cordon.

use super::*;
use pitstop::domain::cluster::node::load_balancer::EXCLUDE_LABEL;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};

/// Returns the keys of the label and the annotations that a reboot sets.
fn marks(env: &TestEnv) -> Vec<String> {
    let node = node(env, NODE);
    let is_mark = |key: &&String| {
        ["pitstop.dev/", "karpenter.sh/", "cluster-autoscaler.", EXCLUDE_LABEL]
            .iter()
            .any(|own| key.starts_with(own))
    };
    let maps = ["labels", "annotations"].map(|field| node["metadata"][field].as_object());
    maps.into_iter().flatten().flat_map(|map| map.keys()).filter(is_mark).cloned().collect()
}

#[tokio::test(start_paused = true)]
async fn annotations_are_removed_from_a_cordon_that_another_user_took_over() {
    let env = cluster();
    let on_step = |kind: StepKind| {
        if kind == StepKind::Verify {
            let writer = json!({"manager": "kubectl-cordon", "time": "2099-01-01T00:00:00Z",
                "operation": "Update", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
            edit_node(&env, NODE, |node| node["metadata"]["managedFields"] = json!([writer]));
            assert!(!marks(&env).is_empty());
        }
        false
    };

    let mut request = request(Kind::Reboot, &[NODE]);
    request.accept.insert("node-changed".into(), "known".into());
    let (view, _) = follow(begin(&env, &request).await, on_step).await;
    assert_ne!(view.state, RunState::Done, "the node is not back in service");
    assert_eq!((is_cordoned(&env, NODE), marks(&env)), (true, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn marks_are_removed_if_another_user_uncordons_between_two_attempts() {
    let env = cluster();
    let on_step = |kind: StepKind| {
        if kind == StepKind::Verify {
            let patches = RequestFilter {
                verbs: vec!["patch".into()],
                resource: Some("nodes".into()),
                ..RequestFilter::default()
            };
            env.sim.faults().add(Rule::always(patches, Effect::Fail(429)));
        }

        if kind == StepKind::Uncordon {
            let sim = env.sim.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(15)).await;
                let uncordon = |node: &mut Value| node["spec"]["unschedulable"] = json!(false);
                sim.store().modify(&NODES, "", NODE, uncordon).expect("the node");
                sim.faults().clear();
            });
        }
        false
    };
    let (view, _) = follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, on_step).await;
    assert_eq!((view.state, marks(&env)), (RunState::Done, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn marks_are_reported_if_the_run_stops_after_an_external_uncordon() {
    let env = cluster();
    let (view, _) =
        follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, |kind| kind == StepKind::Drain).await;
    set_cordon(&env, false);
    let view = take_over(&env.backends, &view, Some(&[])).await;
    assert!(view.state == RunState::Failed && !marks(&env).is_empty());
    assert!(view.left.iter().any(|text| text.contains("pitstop's annotations")), "{:?}", view.left);
    take_over(&env.backends, &view, None).await;
    assert_eq!(marks(&env), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn uncordon_never_succeeds_on_a_node_that_stays_cordoned() {
    let mut states = Vec::new();
    // Each read takes 100ms, so the other user's cordon arrives between each pair of them in turn.
    for delay in (50..600).step_by(100) {
        let env = cluster();
        let verbs = vec!["get".into()];
        let resource = Some("nodes".into());
        let reads = RequestFilter { verbs, resource, ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(reads, Effect::DelayMs(100)));
        let run = begin(&env, &request(Kind::Uncordon, &[NODE])).await;
        let cordon = async {
            tokio::time::sleep(Duration::from_millis(delay)).await;
            set_cordon(&env, true);
        };
        let ((view, _), ()) = tokio::join!(follow(run, |_| false), cordon);
        states.push((view.state, is_cordoned(&env, NODE)));
    }

    // Only a cordon that comes after the last read can follow a success.
    let refused = states.iter().position(|(state, _)| *state == RunState::Failed).expect("a refusal");
    assert!(states[refused].1, "{states:?}");
    assert!(states[..refused].iter().all(|state| *state == (RunState::Done, false)), "{states:?}");
}
