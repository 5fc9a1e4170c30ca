//! Tests for observing rolling updates that other tools drive on the simulated cluster, and for how the
//! console shows them.

use crate::screens;
use crate::watch::Watched;
use futures::FutureExt;
use pitstop::backend::clock::now;
use pitstop::backend::kube::observe;
use pitstop::commands::watch::Detail;
use pitstop::domain::Exit;
use pitstop::domain::base::ids::Generation;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::cluster::feed::TableKind;
use pitstop::domain::cluster::state::ClusterState;
use pitstop::domain::health::closing::Survey;
use pitstop::domain::observe::watched_update::{
    NodePhase, TimelineEvent, UpdateEnd, UpdatePace, UpdateStage as State, UpdateTarget, WatchArgs,
    WatchedUpdate,
};
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console;
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Tracks the scenario's rolling update until `is_done` returns true or `timeout` elapses. Calls `inspect`
/// after every change and once per second.
async fn track_update(
    scenario: &str,
    timeout: Duration,
    mut inspect: impl FnMut(&WatchedUpdate, Stamp),
    is_done: impl Fn(&WatchedUpdate, Stamp) -> bool,
) -> WatchedUpdate {
    let env = TestEnv::new(scenario);
    let cancel = CancellationToken::new();
    let mut observations = observe(&env.backends.cluster, Generation(1), cancel.child_token());
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    let mut poll_actors = tokio::time::interval(Duration::from_secs(10));
    let mut cluster = ClusterState::default();
    let mut rolling_update = WatchedUpdate::new(WatchArgs::default());
    let start = now();

    while now().since(start) < timeout {
        let changed = tokio::select! {
            Some(observation) = observations.recv() => cluster.observe(observation),
            _ = tick.tick() => true,
            _ = poll_actors.tick() => {
                cluster.actors = env.backends.cluster.detect_rolling_updates().await.0;
                true
            }
        };

        if changed && cluster.was_listed(TableKind::Nodes) {
            rolling_update.observe(now(), &cluster);
            if let Some(request) = rolling_update.take_due_survey(now(), &cluster) {
                rolling_update.apply_survey(Survey { request, ..Survey::default() }, &cluster);
            }
            inspect(&rolling_update, now());
            if is_done(&rolling_update, now()) {
                break;
            }
        }
    }

    cancel.cancel();
    rolling_update
}

fn has_ended(rolling_update: &WatchedUpdate, _: Stamp) -> bool {
    matches!(rolling_update.stage, State::Ended { .. })
}

fn end_reason(rolling_update: &WatchedUpdate) -> Option<UpdateEnd> {
    match rolling_update.stage {
        State::Ended { how, .. } => Some(how),
        _ => None,
    }
}

const HOUR: Duration = Duration::from_hours(1);

/// Returns the time of the first timeline entry for `event` on `node`.
fn first_event_time(rolling_update: &WatchedUpdate, event: TimelineEvent, node: &str) -> Option<Stamp> {
    let is_match = |entry: &&pitstop::domain::observe::watched_update::TimelineEntry| {
        entry.event == event && entry.node.as_ref().is_none_or(|name| name.as_str() == node)
    };
    rolling_update.timeline.iter().find(is_match).map(|entry| entry.at)
}

#[test]
fn tracks_kops_update_to_completion() {
    console::block_on_paused(async {
        let mut estimates = Vec::new();
        let rolling_update = track_update(
            "foreign-roll",
            HOUR,
            |rolling_update, now| {
                let (done, _) = rolling_update.progress();
                if let Ok(estimate) = rolling_update.estimate(now) {
                    estimates.push((done, estimate.ends));
                }
            },
            has_ended,
        )
        .await;

        assert_eq!(
            end_reason(&rolling_update),
            Some(UpdateEnd::Complete),
            "{}",
            rolling_update.describe_outcome()
        );
        assert_eq!(rolling_update.progress(), (12, 12));
        assert_eq!(rolling_update.target, UpdateTarget::Version("v1.35.1".to_owned()));
        assert_eq!(rolling_update.driver(), Some("kops"));

        let report = rolling_update.final_report().expect("it is over");
        assert!(report.nodes.iter().all(|node| node.took.is_some() && node.replaces.is_some()));

        // Once a third of the nodes are done, the estimated end is within 20% of the total duration.
        let settled: Vec<_> = estimates.iter().filter(|(done, _)| *done >= 4).collect();
        assert!(settled.len() > 100);

        let tolerance = report.took / 5;
        for (done, ends) in settled {
            let error = ends.since(report.ended).max(report.ended.since(*ends));
            assert!(error <= tolerance, "{error:?} off with {done} done, of {:?}", report.took);
        }

        // The blocking PDB is reported as soon as the affected node is cordoned.
        let event_time = |event| first_event_time(&rolling_update, event, "worker-4");
        // The first pods may be evicted in the same instant as the cordon.
        let cordoned = event_time(TimelineEvent::Cordoned)
            .or(event_time(TimelineEvent::Draining))
            .expect("out of scheduling");
        let blocked = first_event_time(&rolling_update, TimelineEvent::Blocked, "worker-4").expect("blocked");
        assert!(blocked.since(cordoned) <= Duration::from_secs(1), "{:?}", blocked.since(cordoned));
        assert!(
            first_event_time(&rolling_update, TimelineEvent::Unblocked, "worker-4")
                .is_some_and(|at| at > blocked)
        );
    });
}

#[test]
fn tracks_kured_and_manual_updates_to_completion() {
    for (scenario, driver) in [("kured-roll", "kured"), ("hand-roll", "kubectl-cordon")] {
        let rolling_update = console::block_on_paused(track_update(scenario, HOUR * 2, |_, _| {}, has_ended));
        assert_eq!(
            end_reason(&rolling_update),
            Some(UpdateEnd::Complete),
            "{scenario}: {}",
            rolling_update.describe_outcome()
        );
        assert_eq!(rolling_update.progress(), (9, 9), "{scenario}");

        let detected = rolling_update.driver().map(str::to_owned).unwrap_or_default();
        assert!(detected.contains(driver), "{scenario}: {detected}");
        assert!(
            matches!(rolling_update.target, UpdateTarget::Kernel(_)),
            "{scenario}: {:?}",
            rolling_update.target
        );
    }
}

#[test]
fn keeps_reporting_unresolved_blocking_pdb() {
    let is_long_stall = |rolling_update: &WatchedUpdate, now: Stamp| match rolling_update.pace(now) {
        UpdatePace::Stuck(stall) => now.since(stall.since) > Duration::from_mins(14),
        _ => false,
    };
    let rolling_update = console::block_on_paused(track_update("roll-stuck", HOUR, |_, _| {}, is_long_stall));
    let UpdatePace::Stuck(stall) = rolling_update.pace(now()) else {
        panic!("{:?}", rolling_update.pace(now()))
    };
    assert_eq!(stall.why, "worker-4 is draining, blocked by shop/web (requires 3, has 3)");
    assert_eq!(stall.budget.map(|key| key.to_string()).as_deref(), Some("shop/web"));
    assert!(stall.permanent_reason.is_some());
}

#[test]
fn lost_node_fails_and_stops_update() {
    let rolling_update = console::block_on_paused(track_update("roll-lost", HOUR * 3, |_, _| {}, has_ended));
    assert_eq!(
        end_reason(&rolling_update),
        Some(UpdateEnd::Stopped),
        "{}",
        rolling_update.describe_outcome()
    );

    let failed = rolling_update.in_phase(NodePhase::Failed);
    assert_eq!(failed.iter().map(|track| track.name.as_str()).collect::<Vec<_>>(), ["worker-5"]);
    assert!(
        rolling_update.describe_outcome().contains("1 node failed: worker-5"),
        "{}",
        rolling_update.describe_outcome()
    );
}

#[test]
fn detects_flapping_node() {
    let rolling_update =
        console::block_on_paused(track_update("roll-flapping", HOUR * 2, |_, _| {}, has_ended));
    assert_eq!(end_reason(&rolling_update), Some(UpdateEnd::Failed), "{}", rolling_update.describe_outcome());
    assert!(rolling_update.members().iter().any(|track| track.flaps > 1));
}

#[test]
fn timeline_survives_console_restart() {
    console::block_on_paused(async {
        let env = TestEnv::new("hand-roll");
        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| {
            let backends = backends.clone();
            async move { Ok(backends) }.boxed()
        });

        console::run_console(connect.clone(), env.dir.path(), async |console| {
            console.wait_for("rolling update by kubectl-cordon").await;
            console.type_text("6").await;
            console.wait_for("6 Rolling update  ok · 1 of 9").await;
            console.wait_for("6 Rolling update  ok · 2 of 9").await;
            console.type_text("q").await;
        })
        .await;

        let model = console::run_console(connect, env.dir.path(), async |console| {
            console.wait_for(": 2/9").await;
            console.type_text("6").await;
            console.wait_for("6 Rolling update  ok · 3 of 9").await;
            console.type_text("q").await;
        })
        .await;
        let rolling_update = &model.watch.update;
        assert_eq!(rolling_update.timings.samples.len(), 3, "what was measured before counts");

        let start_events =
            rolling_update.timeline.iter().filter(|entry| entry.event == TimelineEvent::Began).count();
        assert_eq!(start_events, 1);
    });
}

#[test]
fn tracks_cluster_api_surge_to_completion() {
    let scenario = "[size]\ncontrol_planes = 1\nworkers = 3\n[[actor]]\nkind = \"cluster-api\"\n\
                    nodes = [\"worker-1\", \"worker-2\", \"worker-3\"]\nversion = \"v1.35.1\"\n";
    let rolling_update = console::block_on_paused(track_update(scenario, HOUR, |_, _| {}, has_ended));
    assert_eq!(
        end_reason(&rolling_update),
        Some(UpdateEnd::Complete),
        "{}",
        rolling_update.describe_outcome()
    );
    assert_eq!(rolling_update.describe_counts(), "workers 3/3");
}

#[test]
fn update_of_one_pool_completes_without_the_other() {
    let node = |(number, pool): (usize, &str)| {
        format!(
            "[[node]]\nname = \"worker-{number}\"\nlabels = {{ \"cloud.google.com/gke-nodepool\" = \"{pool}\" }}\n"
        )
    };
    let nodes: String = (1..).zip(["web", "web", "batch", "batch"]).map(node).collect();
    let scenario = format!(
        "[size]\ncontrol_planes = 1\nworkers = 4\n{nodes}[[actor]]\nkind = \"hand\"\n\
         nodes = [\"worker-1\", \"worker-2\"]\nwork = \"upgrade\"\nversion = \"v1.35.1\"\n"
    );
    let rolling_update = console::block_on_paused(track_update(&scenario, HOUR / 6, |_, _| {}, has_ended));
    let outcome = rolling_update.describe_outcome();
    assert!(outcome.starts_with("complete: 2 of 2 nodes"), "{outcome}");
    assert!(outcome.ends_with("skipped 2 nodes in pool batch"), "{outcome}");
}

#[test]
fn console_shows_cordons_as_cordons() {
    let screen = screens::frame_text(&screens::render_frame(&screens::rolling_update::cordoned(), 80, 24));
    assert!(!screen.contains("0 of") && screen.contains("cp-2 cordoned"), "{screen}");
    assert!(!screen.contains("rolling") && !screen.contains("stuck") && !screen.contains("next"), "{screen}");
}

#[test]
fn block_that_is_resolved_ahead_never_stalls_the_update() {
    let model = console::with_console("roll-stuck", async |console, _| {
        console.wait_for("will block").await;
        console.type_text("B").await;
        console.wait_for("Adds pods until the update has passed").await;
        console.type_text("2").await;
        console.wait_for_dialog("shop/web: surge?").await;
        console.type_text("y6").await;
        console.wait_for("complete: 12 of 12").await;
        console.type_text("q").await;
    });
    let update = &model.watch.update;
    assert_eq!(end_reason(update), Some(UpdateEnd::Complete));

    let blocked = update.members().into_iter().map(|track| track.blocked).max();
    assert!(blocked < Some(Duration::from_mins(1)), "{blocked:?}");
    assert_eq!(first_event_time(update, TimelineEvent::Stuck, "worker-4"), None);
    assert!(model.runs.iter().all(|run| run.state == pitstop::domain::RunState::Done && run.left.is_empty()));

    let web = model.known.cluster.budgets().values().find(|budget| budget.key.name == "web").expect("a PDB");
    assert_eq!(web.expected, 3, "the surge is reverted");
}

/// Runs `pitstop watch` for at most `timeout`. Returns its exit, if it has ended, and its output.
fn run_watch(scenario: &str, to_version: &str, timeout: Duration) -> (Option<Exit>, String) {
    let args = WatchArgs { to_version: Some(to_version.to_owned()), since: None };
    let watched = Watched::run(scenario, args, Detail::Status, timeout, async |_| {});
    (watched.exit, watched.lines.join("\n"))
}

#[test]
fn watch_fails_if_a_node_at_the_target_is_cordoned_and_dead() {
    let scenario = "size = { control_planes = 1, workers = 2 }\nnode = [{ name = 'worker-2', cordoned = true, lost = '14m' }]";
    let (exit, output) = run_watch(scenario, "v1.34.2", HOUR);
    assert_eq!(exit, Some(Exit::Findings), "{output}");
}

#[test]
fn watch_has_no_result_without_access_to_pods() {
    let scenario = "size = { control_planes = 1, workers = 0 }\n\
        actor = [{ kind = 'hand', at = '20s', pause = '3s', work = 'upgrade', version = 'v1.34.3' }]\n\
        [[event]]\nat = '0s'\n\
        action = { do = 'api-fault', effect = 'forbid', matching = { resource = 'pods', verbs = ['list', 'watch'] } }";
    let (exit, output) = run_watch(scenario, "v1.34.3", HOUR);
    assert_eq!(exit, Some(Exit::Error), "{output}");
}

#[test]
fn watch_prints_why_a_drain_stands_still() {
    let scenario = "size = { control_planes = 1, workers = 1 }\n\
        workload = [{ kind = 'Deployment', namespace = 'shop', name = 'cache', empty_dir = true }]\n\
        event = [{ at = '10s', action = { do = 'cordon', node = 'worker-1' } }]";
    let (exit, output) = run_watch(scenario, "v1.34.3", Duration::from_mins(1));
    assert!(exit.is_none() && output.contains("--delete-emptydir-data"), "{output}");
}
