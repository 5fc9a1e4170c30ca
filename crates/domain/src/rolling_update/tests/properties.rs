//! Property tests: for any sequence of node changes, phase transitions are valid, counts are consistent and the
//! timeline only grows.

use super::*;
use proptest::prelude::*;

fn step(story: &mut RollStory, what: u8, on: &str) {
    let exists = story.world.nodes.contains_key(&NodeName::from(on));
    match what {
        7 if !exists => story.add(on),
        _ if !exists => {}
        0 => story.cordon(on, "x"),
        1 => story.uncordon(on),
        2 => story.drain(on, 2),
        3 => story.away(on),
        4 => story.ready(on),
        5 => story.boot(on),
        6 => story.remove(on),
        7 => story.change(on, |row| row.version = NEW.into()),
        8 => story.budget(3, 3, 0),
        9 => story.budget(3, 2, 1),
        10 => story.change(on, |row| row.foreign_locks = vec!["kops: scheduled for update".into()]),
        11 => story.change(on, |row| row.foreign_locks.clear()),
        _ => story.wait(400),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn phases_move_as_they_may_and_the_counts_add_up(
        steps in proptest::collection::vec((0u8..13, 0usize..7), 1..50),
    ) {
        let names = ["cp-1", "cp-2", "worker-1", "worker-2", "worker-3", "worker-8", "worker-9"];
        let mut story = RollStory::new(2, 3);
        for (what, on) in steps {
            let lines = story.rolling_update.timeline.end();
            let began = story.rolling_update.began();
            step(&mut story, what, names[on]);
            story.wait(1);
            let members = story.rolling_update.members();
            let of = |phase: TurnPhase| members.iter().filter(|track| track.phase == phase).count();
            let sum = TurnPhase::ALL.into_iter().map(of).sum::<usize>();
            let (done, total) = story.rolling_update.progress();
            prop_assert_eq!(total, sum);
            prop_assert_eq!(done, of(TurnPhase::Done));
            prop_assert_eq!(
                done + story.rolling_update.at_work().len() + of(TurnPhase::Waiting) + of(TurnPhase::Failed), total
            );
            prop_assert!(story.rolling_update.timeline.end() >= lines || story.rolling_update.began() != began);
            for track in members {
                let spent: Duration = track.spent.values().sum();
                if let Some(took) = track.took.filter(|_| track.phase == TurnPhase::Done && track.flaps == 0) {
                    prop_assert!(spent <= took + Duration::from_secs(1), "{spent:?} {took:?}");
                }
                prop_assert!(track.load.left <= track.load.total);
            }
            if let Ok(estimate) = story.rolling_update.estimate(story.now) {
                prop_assert!(estimate.ends >= story.now && estimate.late >= estimate.ends);
            }
            // The state survives a serialization round trip.
            let kept = serde_json::to_string(&story.rolling_update).unwrap();
            prop_assert_eq!(&serde_json::from_str::<RollingUpdate>(&kept).unwrap(), &story.rolling_update);
        }
    }
}
