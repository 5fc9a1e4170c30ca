//! Tests for the verdict while an update lasts, and for how much the watch prints.

use super::{HOUR, Watched, after, in_place};
use pitstop::commands::watch::Detail;
use pitstop::domain::Exit;
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::sim::Action;
use pitstop::sim::store::resources::NODES;
use std::time::Duration;

/// Returns four workers that a tool updates. `more` are further workloads.
fn rolled_by(tool: &str, more: &str) -> String {
    format!(
        "size = {{ control_planes = 1, workers = 4 }}
         actor = [{{ kind = '{tool}', at = '20s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2', 'worker-3', 'worker-4'] }}]
         workload = [{{ kind = 'DaemonSet', namespace = 'kube-system', name = 'kured' }},
           {{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 4, budget = {{ max_unavailable = 1 }} }},
           {{ kind = 'Deployment', namespace = 'shop', name = 'cart', ready = '15s' }}, {more}]"
    )
}

impl Watched {
    /// Returns the verdicts of the `status` events without repetitions, and then that of the result.
    fn verdicts(&self) -> Vec<String> {
        let events = [self.events("status"), self.events("account")].concat();
        let mut verdicts: Vec<String> =
            events.iter().map(|event| event["verdict"].as_str().unwrap().to_owned()).collect();
        verdicts.dedup();
        verdicts
    }
}

#[test]
fn harmless_update_is_ok_throughout_and_prints_at_most_25_lines() {
    for tool in ["hand", "kured", "kops", "cluster-api"] {
        let scenario = rolled_by(tool, "");
        let text = Watched::run(&scenario, WatchArgs::default(), Detail::Status, HOUR, async |_| {});
        assert!(text.exit == Some(Exit::Done) && text.lines.len() <= 25, "{}", text.lines.join("\n"));
        assert_eq!(Watched::json(&scenario, async |_| {}).verdicts(), ["ok"], "{}", text.lines.join("\n"));
    }
}

#[test]
fn timeline_of_a_harmless_update_reports_no_lack_of_progress() {
    let watched =
        Watched::run(&rolled_by("hand", ""), WatchArgs::default(), Detail::Timeline, HOUR, async |_| {});
    let output = watched.lines.join("\n");
    assert!(output.contains("worker-4 drained") && !output.contains("no progress"), "{output}");
}

#[test]
fn application_that_waits_for_its_node_is_not_failing() {
    let db = "{ kind = 'StatefulSet', namespace = 'data', name = 'db', claim = true, local = true }";
    assert_eq!(Watched::json(&rolled_by("kured", db), async |_| {}).verdicts(), ["ok", "slow", "ok"]);
}

#[test]
fn crash_loop_is_failing_without_a_flicker() {
    let db = "workload = [{ kind = 'StatefulSet', namespace = 'data', name = 'db', node_selector = { 'kubernetes.io/hostname' = 'worker-2' } }]";
    let crash = "{ at = '92s', action = { do = 'crash', namespace = 'data', name = 'db-0' } }";
    assert_eq!(Watched::json(&in_place(db, crash), async |_| {}).verdicts(), ["ok", "failing"]);
}

#[test]
fn stuck_update_names_its_pdb_and_repeats_that_every_five_minutes() {
    let ledger = "{ kind = 'Deployment', namespace = 'shop', name = 'ledger', budget = { min_available = 1 }, \
        node_selector = { 'kubernetes.io/hostname' = 'worker-1' } }";
    let timeout = Duration::from_mins(13);
    let watched = Watched::run(
        &rolled_by("kured", ledger),
        WatchArgs::default(),
        Detail::Status,
        timeout,
        async |_| {},
    );

    let stuck: Vec<&String> =
        watched.lines.iter().filter(|line| line.split(' ').nth(1) == Some("stuck")).collect();
    assert_eq!(stuck.len(), 3, "{}", watched.lines.join("\n"));
    assert!(stuck[0].contains("pitstop resolve shop/ledger"), "{}", stuck[0]);
}

#[test]
fn updated_node_that_goes_down_is_failing_before_any_timeout() {
    let timeout = Duration::from_mins(7);
    let watched =
        Watched::run(&rolled_by("hand", ""), WatchArgs::default(), Detail::Json, timeout, async |env| {
            while env.sim.store().get(&NODES, "", "worker-2").unwrap()["spec"]["unschedulable"] != true {
                after(1).await;
            }
            env.sim.act(Action::MachineOff { node: "worker-1".to_owned() }).await;
        });
    assert_eq!(watched.verdicts().last().map(String::as_str), Some("failing"), "{:?}", watched.verdicts());
}

#[test]
fn result_leads_with_system_pods() {
    let pinned = "node_selector = { 'kubernetes.io/hostname' = 'worker-2' }";
    let apps = format!(
        "workload = [{{ kind = 'Deployment', namespace = 'apps', name = 'grafana', {pinned} }}, \
         {{ kind = 'DaemonSet', namespace = 'kube-system', name = 'cilium' }}]"
    );
    let crash = |namespace: &str, name: &str| {
        format!("{{ at = '90s', action = {{ do = 'crash', namespace = '{namespace}', name = '{name}*' }} }},")
    };
    let scenario = in_place(&apps, &(crash("apps", "grafana") + &crash("kube-system", "cilium")));

    let watched = Watched::run(&scenario, WatchArgs::default(), Detail::Status, HOUR, async |_| {});
    let output = watched.lines.join("\n");
    assert!(
        output.contains("failures: kube-system/cilium") && output.contains("next: kubectl -n kube-system"),
        "{output}"
    );
}
