//! A node that is needed again is protected from its autoscaler.

use super::*;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, ClusterState, Remedy, RunCommand, RunState};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::User;

const GUARDS: [&str; 2] =
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];
const LOCAL: &str = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nmemory = '7Gi'\n\
                     claim = true\nlocal = true\n";

/// Returns the guards that `worker-1` has, if it still exists.
fn guards(env: &TestEnv) -> Option<Vec<&'static str>> {
    let node = env.sim.store().get(&NODES, "", "worker-1")?;
    Some(GUARDS.into_iter().filter(|key| node["metadata"]["annotations"][key] == "true").collect())
}

fn request(kind: Kind) -> Request {
    Request::new(kind, vec!["worker-1".into()])
}

#[tokio::test(start_paused = true)]
async fn reboot_protects_a_node_that_someone_else_has_cordoned() {
    for kind in KINDS.map(Some).into_iter().chain([None]) {
        let keys = kind.map(|kind| format!("{kind}\nscale_down = '15s'\nscan = '2s'"));
        let env = cluster(keys.as_deref(), "").await;
        env.sim
            .store()
            .modify(&NODES, "", "worker-1", |it| it["spec"]["unschedulable"] = true.into())
            .unwrap();

        assert_eq!(with_yes(&env.backends, request(Kind::Reboot)).await, Exit::Done, "{kind:?}");
        let expected = if kind.is_some() { GUARDS.to_vec() } else { Vec::new() };
        assert_eq!((env.reboots("worker-1"), guards(&env)), (1, Some(expected)), "{kind:?}");

        assert_eq!(with_yes(&env.backends, request(Kind::Uncordon)).await, Exit::Done);
        assert_eq!(guards(&env), Some(Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn drain_protects_a_local_volume_until_the_uncordon() {
    for kind in KINDS {
        let env = cluster(Some(&format!("{kind}\nscale_down = '15s'\nscan = '2s'")), LOCAL).await;
        let annotate = |node: &mut Value| node["metadata"]["annotations"][GUARDS[0]] = "true".into();
        if kind == KINDS[1] {
            env.sim.store().modify(&NODES, "", "worker-1", annotate).unwrap();
        }

        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
        sleep(Duration::from_mins(2)).await;
        assert_eq!(guards(&env), Some(GUARDS.to_vec()), "{kind}");

        assert_eq!(with_yes(&env.backends, request(Kind::Uncordon)).await, Exit::Done);
        let foreign = if kind == KINDS[1] { vec![GUARDS[0]] } else { Vec::new() };
        assert_eq!(guards(&env), Some(foreign), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_drains_leave_the_node_to_its_autoscaler() {
    for (autoscaler, workload) in [(Some(KINDS[0]), ""), (None, LOCAL)] {
        let env = cluster(autoscaler, workload).await;
        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
        assert_eq!(guards(&env), Some(Vec::new()));
    }
}

const EAGER: &str = "kind = 'karpenter'\nscale_down = '15s'\nscan = '2s'";

fn set_cordon(env: &TestEnv, is_on: bool) {
    env.sim.store().modify(&NODES, "", "worker-1", |it| it["spec"]["unschedulable"] = is_on.into()).unwrap();
}

async fn assert_survives(env: &TestEnv) {
    sleep(Duration::from_mins(2)).await;
    assert_eq!(guards(env), Some(GUARDS.to_vec()));
}

#[tokio::test(start_paused = true)]
async fn only_a_node_with_a_volume_is_kept_from_repair_and_only_our_annotation_is_removed() {
    const KEY: &str = "karpenter.sh/do-not-repair";
    for (kind, workload, is_foreign) in [
        (Kind::Drain, LOCAL, false),
        (Kind::Drain, LOCAL, true),
        (Kind::Reboot, LOCAL, false),
        (Kind::Reboot, "", false),
    ] {
        let env = cluster(Some(EAGER), workload).await;
        let is_set =
            || env.sim.store().get(&NODES, "", "worker-1").unwrap()["metadata"]["annotations"][KEY] == "true";
        if is_foreign {
            let annotate = |node: &mut Value| node["metadata"]["annotations"][KEY] = "true".into();
            env.sim.store().modify(&NODES, "", "worker-1", annotate).unwrap();
        }

        let mut run = User::new(&env.backends).automatic(true).begin(&request(kind)).await;
        run.wait_for_step(pitstop::domain::StepKind::Drain).await;
        assert_eq!(is_set(), workload == LOCAL, "{kind}");
        run.abandon();
        run.wait_for_end().await;
        with_yes(&env.backends, request(Kind::Uncordon)).await;
        assert_eq!(is_set(), is_foreign, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_protects_a_volume_whose_pod_has_left_already() {
    let env = cluster(Some(EAGER), &(LOCAL.to_owned() + &app("web", "").replace("7Gi", "1Gi"))).await;
    set_cordon(&env, true);
    env.sim.store().delete(&PODS, "shop", "db-0", &pitstop::sim::store::DeleteOptions::default()).unwrap();
    while env.sim.store().get(&PODS, "shop", "db-0").is_none_or(|pod| pod["spec"]["nodeName"].is_string()) {
        sleep(Duration::from_secs(1)).await;
    }

    assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
    assert_survives(&env).await;
}

#[tokio::test(start_paused = true)]
async fn cleanup_of_an_earlier_cordon_keeps_the_protection() {
    let env = cluster(Some(EAGER), LOCAL).await;
    assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
    set_cordon(&env, false);
    sleep(Duration::from_secs(30)).await;
    let nodes = env.backends.cluster.list_nodes().await.unwrap();
    assert_eq!(ClusterState::from_nodes(nodes).describe_leftover_guards().len(), 1);

    set_cordon(&env, true);
    assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
    assert_survives(&env).await;
    let nodes = env.backends.cluster.list_nodes().await.unwrap();
    assert!(ClusterState::from_nodes(nodes).describe_leftover_guards().is_empty());
}

#[tokio::test(start_paused = true)]
async fn abort_keeps_the_protection_of_a_node_that_stays_cordoned() {
    for kind in [Kind::Drain, Kind::Reboot] {
        let env = cluster(Some(EAGER), &format!("{LOCAL}stop = '20s'\n")).await;
        set_cordon(&env, true);
        let mut driver =
            User::new(&env.backends).automatic(true).begin(&request(kind)).await.confirming_undo();
        while env.sim.store().get(&PODS, "shop", "db-0").unwrap()["metadata"]["deletionTimestamp"].is_null() {
            driver.follow_for(Duration::from_secs(1)).await;
        }
        driver.send(RunCommand::Abort).await;

        assert_eq!(driver.wait_for_end().await, RunState::Aborted);
        assert!(
            driver
                .view()
                .goal
                .iter()
                .flat_map(|goal| &goal.notes)
                .any(|note| note.contains("protected from autoscalers"))
        );
        assert_survives(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_protects_the_volume_that_it_strands() {
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction] {
        let env = cluster(Some(EAGER), &format!("{LOCAL}budget = {{ min_available = 1 }}\n")).await;
        set_cordon(&env, true);
        let budget = BudgetKey { namespace: "shop".into(), name: "db".into() };
        let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();

        let request = Request::from_resolution(analysis.choose(remedy));
        assert_eq!(with_yes(&env.backends, request).await, Exit::Done, "{remedy}");
        assert_survives(&env).await;
    }
}
