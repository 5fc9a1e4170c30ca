//! Tests that the result compares the cluster a minute after the last node with its start.

use super::{Watched, after, in_place};
use pitstop::domain::Exit;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS, SERVICES, STATEFUL_SETS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

fn db_on(node: &str) -> String {
    format!(
        "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'db'\nport = 5432\nclaim = true\n\
         node_selector = {{ 'kubernetes.io/hostname' = '{node}' }}\n"
    )
}

#[test]
fn crash_after_the_last_node_is_judged_by_its_time_and_its_node() {
    for (node, at, exit, faults) in [
        ("worker-2", 92, Exit::Findings, &["service quoted"][..]),
        ("worker-2", 130, Exit::Findings, &["service quoted"]),
        ("worker-3", 92, Exit::Done, &["workload unrelated", "service quoted"]),
        ("worker-2", 900, Exit::Done, &[]),
    ] {
        let crash =
            format!("{{ at = '{at}s', action = {{ do = 'crash', namespace = 'data', name = 'db-0' }} }}");
        let watched = Watched::json(&in_place(&db_on(node), &crash), async |_| {});

        let account = watched.result_event();
        assert_eq!(watched.exit, Some(exit), "{node} {at}: {account}");
        assert_eq!(watched.faults(), faults, "{node} {at}: {account}");
        assert!(account["at"].as_i64() >= account["ended"].as_i64().map(|ended| ended + 60_000));
    }
}

#[test]
fn pod_that_is_only_starting_at_the_end_is_awaited() {
    let deletion = "{ at = '135s', action = { do = 'delete-pod', namespace = 'data', name = 'db-0' } }";
    let watched = Watched::json(&in_place(&(db_on("worker-2") + "ready = '90s'"), deletion), async |_| {});
    assert_eq!((watched.exit, watched.faults()), (Some(Exit::Done), vec![]), "{}", watched.result_event());
}

#[test]
fn daemon_pod_that_is_being_replaced_at_the_end_is_awaited() {
    let agent =
        "[timings]\npod_stop = '25s'\n[[workload]]\nkind = 'DaemonSet'\nnamespace = 'ops'\nname = 'agent'";
    let deletion = "{ at = '130s', action = { do = 'delete-pod', namespace = 'ops', name = 'agent*' } }";
    let watched = Watched::json(&in_place(agent, deletion), async |_| {});
    assert_eq!((watched.exit, watched.faults()), (Some(Exit::Done), vec![]), "{}", watched.result_event());
}

#[test]
fn failed_release_is_listed_and_fails_nothing() {
    let web = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nnode_selector = { agentpool = 'main' }";
    let watched = Watched::json(&in_place(web, ""), async |env| {
        after(125).await;
        let release = |web: &mut Value| {
            web["spec"]["strategy"] =
                json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
            web["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "none"});
        };
        env.sim.store().modify(&DEPLOYMENTS, "shop", "web", release).unwrap();
    });
    assert_eq!((watched.exit, watched.faults()), (Some(Exit::Done), vec!["workload released".to_owned()]));
}

fn report_condition(env: &TestEnv, node: &str, kind: &str) {
    let report = |node: &mut Value| {
        let conditions = node["status"]["conditions"].as_array_mut().unwrap();
        conditions.retain(|condition| condition["type"] != kind);
        conditions.push(json!({"type": kind, "status": "True", "reason": "Test"}));
    };
    env.sim.store().modify(&NODES, "", node, report).unwrap();
}

#[test]
fn problem_of_a_ready_node_fails_the_update_only_if_it_is_new_on_an_updated_node() {
    for (node, kind, at, exit, faults) in [
        ("worker-2", "DiskPressure", 100, Exit::Findings, &["node update"][..]),
        ("worker-1", "KernelDeadlock", 100, Exit::Findings, &["node update"]),
        ("worker-1", "KernelDeadlock", 5, Exit::Done, &["node earlier"]),
        ("worker-3", "DiskPressure", 100, Exit::Done, &["node unrelated"]),
        ("worker-1", "RebootScheduled", 100, Exit::Done, &[]),
    ] {
        let watched = Watched::json(&in_place("", ""), async |env| {
            after(at).await;
            report_condition(env, node, kind);
        });
        assert_eq!(watched.exit, Some(exit), "{node} {kind}: {}", watched.result_event());
        assert_eq!(watched.faults(), faults, "{node} {kind}");
    }
}

#[test]
fn daemon_set_that_loses_its_nodes_with_their_label_has_an_unknown_cause() {
    let ingress = "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'ingress'\nname = 'nginx'\nnode_selector = { edge = 'true' }";
    let label = |env: &TestEnv, node: &str, value: &str| {
        env.sim
            .store()
            .modify(&NODES, "", node, |node| node["metadata"]["labels"]["edge"] = value.into())
            .unwrap();
    };

    for (unlabeled, exit) in [
        (&["worker-1", "worker-2", "worker-3"][..], Exit::Error),
        (&["worker-2"], Exit::Error),
        (&["worker-3"], Exit::Done),
    ] {
        let watched = Watched::json(&in_place(ingress, ""), async |env| {
            for node in ["worker-1", "worker-2", "worker-3"] {
                label(env, node, "true");
            }
            after(80).await;
            for node in unlabeled {
                label(env, node, "false");
            }
        });
        assert_eq!(watched.exit, Some(exit), "{unlabeled:?}: {}", watched.result_event());
    }
}

#[test]
fn deleted_node_is_no_shortage_of_a_daemon_set() {
    // A node of another pool has failed, or the agent of the node that is replaced next.
    for fault in ["do = 'machine-off', node = 'worker-3'", "do = 'crash', namespace = 'ops', name = 'AGENT'"]
    {
        let scenario = "size = { control_planes = 1, workers = 3 }\n\
            workload = [{ kind = 'DaemonSet', namespace = 'ops', name = 'agent' }]\n\
            actor = [{ kind = 'cluster-api', at = '10s', interval = '90s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2'] }]\n\
            node = [{ name = 'worker-3', labels = { 'cloud.google.com/gke-nodepool' = 'side' } }]";
        let watched = Watched::json(scenario, async |env| {
            let store = env.sim.store();
            while store.get(&NODES, "", "worker-2").is_some_and(|node| node["spec"]["unschedulable"] != true)
            {
                let is_first_gone = store.get(&NODES, "", "worker-1").is_none();
                if is_first_gone && fault.contains("AGENT") {
                    break;
                }
                after(1).await;
            }

            let pods = store.list(&PODS, Some("ops"));
            let agent = pods.iter().find(|pod| pod["spec"]["nodeName"] == "worker-2");
            let name = agent.and_then(|pod| pod["metadata"]["name"].as_str()).unwrap_or_default();
            env.sim.act(toml::from_str(&fault.replace("AGENT", name).replace(", ", "\n")).unwrap()).await;
        });

        let account = watched.result_event();
        assert_eq!(watched.exit, Some(Exit::Done), "{account}");
        let caused = account["applications"]["degraded"].as_array().unwrap();
        assert!(caused.iter().all(|period| period["app"]["kind"] != "DaemonSet"), "{account}");
        let periods = account["applications"]["unrelated"].as_array().unwrap();
        assert!(periods.iter().all(|period| period["is_over"] == true), "{account}");
    }
}

#[test]
fn emptied_service_is_quoted_unless_its_workload_was_scaled_to_zero() {
    for (replicas, faults) in [(1, &["service quoted"][..]), (0, &[])] {
        let watched = Watched::json(&in_place(&db_on("worker-2"), ""), async |env| {
            after(100).await;
            let store = env.sim.store();
            store
                .modify(&SERVICES, "data", "db", |it| it["spec"]["selector"]["role"] = "primary".into())
                .unwrap();
            store
                .modify(&STATEFUL_SETS, "data", "db", |it| it["spec"]["replicas"] = replicas.into())
                .unwrap();
        });
        assert_eq!(watched.faults(), faults);
        assert_eq!(watched.exit, Some(Exit::Done));
    }
}

#[test]
fn failing_owner_is_quoted() {
    for (health, faults) in [("red", &["owner quoted"][..]), ("green", &[])] {
        let ring = format!(
            "[[object]]\nnamespace = 'data'\nkind = 'db.example.org/v1 Ring'\nname = 'db'\nstatus = {{ health = '{health}' }}\n"
        );
        let watched = Watched::json(&in_place(&(db_on("worker-2") + &ring), ""), async |env| {
            let owner = json!({"apiVersion": "db.example.org/v1", "kind": "Ring", "name": "db", "uid": "ring", "controller": true});
            let own = |it: &mut Value| it["metadata"]["ownerReferences"] = json!([owner]);
            env.sim.store().modify(&STATEFUL_SETS, "data", "db", own).unwrap();
        });
        assert_eq!(watched.faults(), faults, "{}", watched.result_event());
    }
}

#[test]
fn result_states_that_unreadable_services_were_not_compared() {
    let count = |events: &str| {
        let watched = Watched::json(&in_place("", events), async |_| {});
        assert_eq!(watched.exit, Some(Exit::Done));
        watched.result_event()["not_compared"].as_array().unwrap().len()
    };
    let fault = |effect: &str| {
        format!(
            "{{ at = '90s', action = {{ do = 'api-fault', effect = '{effect}', matching = {{ resource = 'endpointslices' }} }} }}"
        )
    };

    let usual = count("");
    assert_eq!(count(&fault("forbid")), usual + 1);
    assert!(count(&fault("hang")) > usual);
}
