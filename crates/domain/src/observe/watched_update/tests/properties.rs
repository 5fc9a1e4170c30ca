//! Property tests: for any sequence of node changes, phase transitions are valid, counts are consistent and
//! the timeline only grows.

use super::*;
use proptest::prelude::*;

fn apply_action(sim: &mut Simulation, action: u8, target: &str) {
    let exists = sim.cluster.nodes.contains_key(&NodeName::from(target));
    match action {
        7 if !exists => sim.add(target),
        _ if !exists => {}
        0 => sim.cordon(target, "x"),
        1 => sim.uncordon(target),
        2 => sim.drain(target, 2),
        3 => sim.set_unreachable(target),
        4 => sim.set_ready(target),
        5 => sim.change_boot_id(target),
        6 => sim.remove(target),
        7 => sim.update_node(target, |row| row.version = NEW_VERSION.into()),
        8 => sim.set_budget(3, 3, 0),
        9 => sim.set_budget(3, 2, 1),
        10 => sim.update_node(target, |row| row.foreign_locks = vec!["kops: scheduled for update".into()]),
        11 => sim.update_node(target, |row| row.foreign_locks.clear()),
        _ => sim.advance(400),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn phase_transitions_are_valid_and_counts_add_up(
        steps in proptest::collection::vec((0u8..13, 0usize..7), 1..50),
    ) {
        let names = ["cp-1", "cp-2", "worker-1", "worker-2", "worker-3", "worker-8", "worker-9"];
        let mut story = Simulation::new(2, 3);
        for (what, on) in steps {
            let lines = story.rolling_update.timeline.next_index();
            let began = story.rolling_update.began();
            apply_action(&mut story, what, names[on]);
            story.advance(1);
            let members = story.rolling_update.members();
            let of = |phase: NodePhase| members.iter().filter(|track| track.phase == phase).count();
            let sum = NodePhase::ALL.into_iter().map(of).sum::<usize>();
            let (done, total) = story.rolling_update.progress();
            prop_assert_eq!(total, sum);
            prop_assert_eq!(done, of(NodePhase::Done));
            // A surge node that is being drained is active, but not a member.
            let active = story.rolling_update.active_nodes();
            let active = members.iter().filter(|track| active.iter().any(|other| other.name == track.name)).count();
            prop_assert_eq!(done + active + of(NodePhase::Waiting) + of(NodePhase::Failed), total);
            prop_assert!(story.rolling_update.timeline.next_index() >= lines || story.rolling_update.began() != began);
            for track in members {
                let spent: Duration = track.spent.values().sum();
                if let Some(took) = track.took.filter(|_| track.phase == NodePhase::Done && track.flaps == 0) {
                    prop_assert!(spent <= took + Duration::from_secs(1), "{spent:?} {took:?}");
                }
                prop_assert!(track.load.left <= track.load.total);
            }
            if let Ok(estimate) = story.rolling_update.estimate(story.now) {
                prop_assert!(estimate.ends >= story.now && estimate.late >= estimate.ends);
            }
            // The state survives a serialization round trip.
            let kept = serde_json::to_string(&story.rolling_update).unwrap();
            prop_assert_eq!(&serde_json::from_str::<WatchedUpdate>(&kept).unwrap(), &story.rolling_update);
        }
    }
}
