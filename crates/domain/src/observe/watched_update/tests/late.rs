//! Tests for an update that was already stuck when it was first observed.

use super::*;
use crate::cluster::actor::Actor;
use crate::cluster::pod::{Owner, PodPhase};

const LAST_NIGHT: Stamp = Stamp(START.0 - 9 * 3_600_000);

fn upgrade_job() -> Actor {
    Actor {
        tool: "system-upgrade-controller".to_owned(),
        kind: "Job".to_owned(),
        namespace: "system-upgrade".to_owned(),
        name: "apply-on-worker-1".to_owned(),
        node: Some("worker-1".into()),
        what: String::new(),
        since: Some(LAST_NIGHT),
        clear: None,
    }
}

/// Returns a cluster in which worker-1 was cordoned last night, and nothing else shows an update.
fn cordoned_last_night() -> Simulation {
    let holder = "kubectl".to_owned();
    let note = CordonNote { run: None, holder, since: Some(LAST_NIGHT), reason: None, prior_cordoned: None };
    let cordoned = NodeRow { cordoned: true, cordon: Some(note), ..node("worker-1") };
    Simulation::with_nodes(vec![node("cp-1"), cordoned, node("worker-2")], WatchArgs::default())
}

#[test]
fn job_of_a_tool_explains_an_old_cordon() {
    let mut sim = cordoned_last_night();
    assert!(!sim.rolling_update.is_recognized());
    sim.cluster.actors = vec![upgrade_job()];
    sim.advance(1);
    assert!(sim.rolling_update.is_recognized());
    let track = sim.rolling_update.track(&"worker-1".into()).unwrap();
    assert_eq!((track.phase, track.entered), (NodePhase::Cordoned, Some(LAST_NIGHT)));
}

#[test]
fn failing_pod_of_a_tool_is_the_cause_of_the_stall() {
    let mut sim = cordoned_last_night();
    let sample = crate::cluster::pod::sample("system-upgrade", "apply-on-worker-1-x");
    let owner = Owner {
        kind: "Job".into(),
        name: "apply-on-worker-1".into(),
        ..Owner::clone(sample.owner.as_ref().unwrap())
    };

    let pod = PodRow {
        node: Some("worker-1".into()),
        owner: Some(owner.into()),
        phase: PodPhase::Pending,
        has_ready_condition: false,
        ready_changed: Some(LAST_NIGHT),
        waiting: Some("ImagePullBackOff".to_owned()),
        ..sample
    };

    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.clone().into())]));
    sim.cluster.actors = vec![upgrade_job()];
    sim.advance(1);

    let UpdatePace::Stuck(stall) = sim.rolling_update.pace(sim.now) else { panic!("not stuck") };
    assert_eq!(stall.since, LAST_NIGHT);
    assert!(stall.why.contains("ImagePullBackOff") && stall.why.contains(&pod.key.to_string()), "{stall:?}");
}

#[test]
fn idle_update_is_stuck_only_if_its_tool_claims_a_node_that_is_gone() {
    for (claimed, stalls) in [(None, 0), (Some("worker-9"), 1)] {
        let mut sim = Simulation::new(0, 3);
        sim.reboot("worker-1", "kured");
        sim.cluster.actors =
            vec![Actor { tool: "kured".to_owned(), node: claimed.map(Into::into), ..upgrade_job() }];
        sim.advance(200);
        assert_eq!(sim.rolling_update.stalls(sim.now).len(), stalls);
    }
}
