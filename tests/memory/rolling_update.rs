//! Tests for observing rolling updates that other tools drive on the simulated cluster, and for how the console shows
//! them.

use crate::desk;
use crate::stage::Stage;
use futures::FutureExt;
use pitstop::backend::clock::now;
use pitstop::backend::kube::observe;
use pitstop::console::shell::ConnectBackends;
use pitstop::domain::cluster::ClusterState;
use pitstop::domain::feed::KeptTable;
use pitstop::domain::ids::Generation;
use pitstop::domain::rolling_update::{
    Aim, Event, RollEnd, RollPace, RollStage as State, RollingUpdate, TurnPhase, WatchArgs,
};
use pitstop::domain::time::Stamp;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Tracks the scenario's rolling update until `is_done` returns true or `timeout` elapses. Calls `inspect` after every
/// change and once per second.
async fn follow(
    scenario: &str,
    most: Duration,
    mut look: impl FnMut(&RollingUpdate, Stamp),
    is_over: impl Fn(&RollingUpdate, Stamp) -> bool,
) -> RollingUpdate {
    let stage = Stage::new(scenario);
    let cancel = CancellationToken::new();
    let mut seen = observe(&stage.backends.cluster, Generation(1), cancel.child_token());
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    let mut looking = tokio::time::interval(Duration::from_secs(10));
    let (mut world, mut rolling_update) = (ClusterState::default(), RollingUpdate::new(WatchArgs::default()));
    let began = now();
    while now().since(began) < most {
        let is_news = tokio::select! {
            Some(observation) = seen.recv() => world.see(observation),
            _ = tick.tick() => true,
            _ = looking.tick() => {
                world.actors = stage.backends.cluster.rollers().await.0;
                true
            }
        };
        if is_news && world.has(KeptTable::Nodes) {
            rolling_update.observe(now(), &world);
            look(&rolling_update, now());
            if is_over(&rolling_update, now()) {
                break;
            }
        }
    }
    cancel.cancel();
    rolling_update
}

fn has_ended(rolling_update: &RollingUpdate, _: Stamp) -> bool {
    matches!(rolling_update.stage, State::Ended { .. })
}

fn how(rolling_update: &RollingUpdate) -> Option<RollEnd> {
    match rolling_update.stage {
        State::Ended { how, .. } => Some(how),
        _ => None,
    }
}

const HOUR: Duration = Duration::from_hours(1);

/// Returns the time of the first timeline entry for `event` on `node`.
fn at(rolling_update: &RollingUpdate, event: Event, node: &str) -> Option<Stamp> {
    let is_it = |line: &&pitstop::domain::rolling_update::TimelineEntry| {
        line.event == event && line.node.as_ref().is_none_or(|on| on.as_str() == node)
    };
    rolling_update.timeline.iter().find(is_it).map(|line| line.at)
}

#[test]
fn a_roll_of_kops_is_followed_to_its_end() {
    desk::run(async {
        let mut forecast = Vec::new();
        let rolling_update = follow(
            "foreign-roll",
            HOUR,
            |rolling_update, now| {
                let (done, _) = rolling_update.progress();
                if let Ok(estimate) = rolling_update.estimate(now) {
                    forecast.push((done, estimate.ends));
                }
            },
            has_ended,
        )
        .await;
        assert_eq!(how(&rolling_update), Some(RollEnd::Complete), "{}", rolling_update.ending());
        assert_eq!(rolling_update.progress(), (12, 12));
        assert_eq!(rolling_update.aim, Aim::Version("v1.35.1".to_owned()));
        assert_eq!(rolling_update.driver.as_deref(), Some("kops"));
        let account = rolling_update.account().expect("it is over");
        assert!(account.nodes.iter().all(|node| node.took.is_some() && node.replaces.is_some()));
        // Once a third of the nodes are done, the estimated end is within 20% of the total duration.
        let settled: Vec<_> = forecast.iter().filter(|(done, _)| *done >= 4).collect();
        assert!(settled.len() > 100);
        let most = account.took / 5;
        for (done, ends) in settled {
            let off = ends.since(account.ended).max(account.ended.since(*ends));
            assert!(off <= most, "{off:?} off with {done} done, of {:?}", account.took);
        }
        // The blocking PDB is reported as soon as the affected node is cordoned.
        let begun = |event| at(&rolling_update, event, "worker-4");
        // The first pods may be evicted in the same instant as the cordon.
        let cordoned = begun(Event::Cordoned).or(begun(Event::Draining)).expect("out of scheduling");
        let blocked = at(&rolling_update, Event::Blocked, "worker-4").expect("blocked");
        assert!(blocked.since(cordoned) <= Duration::from_secs(1), "{:?}", blocked.since(cordoned));
        assert!(at(&rolling_update, Event::Unblocked, "worker-4").is_some_and(|at| at > blocked));
    });
}

#[test]
fn rolls_of_kured_and_by_hand_are_followed_to_their_end() {
    for (scenario, driver) in [("kured-roll", "kured"), ("hand-roll", "kubectl-cordon")] {
        let rolling_update = desk::run(follow(scenario, HOUR * 2, |_, _| {}, has_ended));
        assert_eq!(how(&rolling_update), Some(RollEnd::Complete), "{scenario}: {}", rolling_update.ending());
        assert_eq!(rolling_update.progress(), (9, 9), "{scenario}");
        let by = rolling_update.driver.clone().unwrap_or_default();
        assert!(by.contains(driver), "{scenario}: {by}");
        assert!(matches!(rolling_update.aim, Aim::Kernel(_)), "{scenario}: {:?}", rolling_update.aim);
    }
}

#[test]
fn a_budget_that_nobody_does_anything_about_stays_named() {
    let is_long = |rolling_update: &RollingUpdate, now: Stamp| match rolling_update.pace(now) {
        RollPace::Stuck(stall) => now.since(stall.since) > Duration::from_mins(14),
        _ => false,
    };
    let rolling_update = desk::run(follow("roll-stuck", HOUR, |_, _| {}, is_long));
    let RollPace::Stuck(stall) = rolling_update.pace(now()) else {
        panic!("{:?}", rolling_update.pace(now()))
    };
    assert_eq!(stall.why, "worker-4 drains, blocked by shop/web (needs 3, has 3)");
    assert_eq!(stall.budget.map(|key| key.to_string()).as_deref(), Some("shop/web"));
    assert!(stall.never.is_some());
}

#[test]
fn a_node_that_does_not_return_has_failed_and_ends_the_roll() {
    let rolling_update = desk::run(follow("roll-lost", HOUR * 3, |_, _| {}, has_ended));
    assert_eq!(how(&rolling_update), Some(RollEnd::Stopped), "{}", rolling_update.ending());
    let failed = rolling_update.in_phase(TurnPhase::Failed);
    assert_eq!(failed.iter().map(|track| track.name.as_str()).collect::<Vec<_>>(), ["worker-5"]);
    assert!(rolling_update.ending().contains("1 node failed: worker-5"), "{}", rolling_update.ending());
}

#[test]
fn a_node_that_flaps_is_seen_to_flap() {
    let rolling_update = desk::run(follow("roll-flapping", HOUR * 2, |_, _| {}, has_ended));
    assert_eq!(how(&rolling_update), Some(RollEnd::Complete), "{}", rolling_update.ending());
    assert!(rolling_update.members().iter().any(|track| track.flaps > 1));
}

#[test]
fn the_story_survives_a_restart_of_the_console() {
    desk::run(async {
        let stage = Stage::new("hand-roll");
        let backends = stage.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| {
            let backends = backends.clone();
            async move { Ok(backends) }.boxed()
        });
        desk::open(connect.clone(), stage.dir.path(), async |desk| {
            desk.see("rolling update by kubectl-cordon").await;
            desk.keys("6").await;
            desk.see("6  Rolling update 1 of 9").await;
            desk.see("6  Rolling update 2 of 9").await;
            desk.keys("q").await;
        })
        .await;
        let model = desk::open(connect, stage.dir.path(), async |desk| {
            desk.see(": 2/9").await;
            desk.keys("6").await;
            desk.see("6  Rolling update 3 of 9").await;
            desk.keys("q").await;
        })
        .await;
        let rolling_update = &model.watch.rolling_update;
        assert_eq!(rolling_update.samples().len(), 3, "what was measured before counts");
        let began = rolling_update.timeline.iter().filter(|line| line.event == Event::Began).count();
        assert_eq!(began, 1);
    });
}
