//! Tests of outages in which some or all pods stay Ready, and of failures that an update has not caused.

use super::{HOUR, Watched, after};
use pitstop::commands::watch::Detail;
use pitstop::domain::Exit;
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::sim::store::resources::{JOBS, NODES, PODS, SERVICES};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const NEWER: &str = "{ name = 'cp-1', version = 'v1.34.3' }, { name = 'worker-3', version = 'v1.34.3' }";

impl Watched {
    fn was_failing(&self) -> bool {
        self.events("status").iter().any(|status| status["verdict"] == "failing")
    }

    fn recorded(&self, list: &str) -> Vec<Value> {
        self.result_event()["applications"][list].as_array().cloned().unwrap_or_default()
    }
}

/// Upgrades two of three nodes, of which each has a replica that needs 40s to start.
fn two_of_three(fields: &str) -> Watched {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\nnode = [{NEWER}]\n\
         workload = [{{ namespace = 'shop', name = 'store', replicas = 3, spread = true, port = 80, ready = '40s', {fields} }}]\n\
         actor = [{{ kind = 'hand', work = 'upgrade', at = '8s', pause = '2s', interval = '8s', version = 'v1.34.3', \
         nodes = ['worker-1', 'worker-2'] }}]"
    );
    Watched::json(&scenario, async |_| {})
}

#[test]
fn lost_majority_is_failing_and_one_period_of_the_result() {
    let members = "kind = 'StatefulSet', parallel = true, claim = true, local = true";
    let watched = two_of_three(members);
    assert!(watched.was_failing());
    assert_eq!(watched.exit, Some(Exit::Done));
    let mut periods = watched.recorded("degraded");
    periods.retain(|period| period["app"]["name"] == "store");
    let lowest: Vec<Value> = periods.iter().map(|it| it["lowest_ready"].clone()).collect();
    assert_eq!(lowest, [1]);

    for harmless in [format!("{members}, budget = {{ min_available = 1 }}"), "kind = 'Deployment'".to_owned()]
    {
        assert!(!two_of_three(&harmless).was_failing(), "{harmless}");
    }
}

#[test]
fn load_balancer_without_an_eligible_node_is_failing() {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\nnode = [{NEWER}]\n\
         workload = [{{ kind = 'Deployment', namespace = 'shop', name = 'gateway', replicas = 2, port = 80, \
         node_selector = {{ 'kubernetes.io/hostname' = 'worker-2' }} }}]\n\
         actor = [{{ kind = 'hand', work = 'upgrade', at = '20s', interval = '60s', version = 'v1.34.3', \
         nodes = ['worker-1'] }}, {{ kind = 'hand', work = 'upgrade', at = '200s', version = 'v1.34.3', nodes = ['worker-2'] }}]"
    );
    for (policy, is_outage) in [("Local", true), ("Cluster", false)] {
        let watched = Watched::json(&scenario, async |env| {
            let store = env.sim.store();
            let balance = |service: &mut Value| {
                service["spec"]["type"] = "LoadBalancer".into();
                service["spec"]["externalTrafficPolicy"] = policy.into();
            };
            store.modify(&SERVICES, "shop", "gateway", balance).expect("the Service");
            after(30).await;
            let exclude = |node: &mut Value| node["metadata"]["labels"][EXCLUDED] = "true".into();
            store.modify(&NODES, "", "worker-2", exclude).expect("the node");
            after(45).await;
            let include = |node: &mut Value| {
                node["metadata"]["labels"].as_object_mut().expect("labels").remove(EXCLUDED);
            };
            store.modify(&NODES, "", "worker-2", include).expect("the node");
        });

        let services: Vec<Value> =
            watched.recorded("load_balancers").iter().map(|it| it["service"].clone()).collect();
        assert_eq!(services == ["shop/gateway"], is_outage, "{policy}: {:#?}", watched.lines);
        assert!(watched.was_failing() || !is_outage);
        assert_eq!(watched.exit, Some(Exit::Done), "{policy}");
    }
}

#[test]
fn backend_that_is_not_ready_does_not_serve_a_load_balancer() {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\nnode = [{NEWER}]\n\
         workload = [{{ kind = 'Deployment', namespace = 'shop', name = 'gateway', port = 80, \
         node_selector = {{ 'kubernetes.io/hostname' = 'worker-2' }} }}, \
         {{ kind = 'Deployment', namespace = 'shop', name = 'canary', crash = true, \
         node_selector = {{ 'kubernetes.io/hostname' = 'worker-3' }} }}]\n\
         actor = [{{ kind = 'hand', work = 'upgrade', at = '20s', interval = '60s', version = 'v1.34.3', nodes = ['worker-1'] }}]"
    );
    let watched = Watched::run(&scenario, WatchArgs::default(), Detail::Json, HOUR / 30, async |env| {
        let store = env.sim.store();
        for pod in store.list(&PODS, Some("shop")) {
            let label = |pod: &mut Value| pod["metadata"]["labels"]["edge"] = "yes".into();
            store
                .modify(&PODS, "shop", pod["metadata"]["name"].as_str().expect("a name"), label)
                .expect("the pod");
        }
        let balance = |service: &mut Value| {
            service["spec"]["type"] = "LoadBalancer".into();
            service["spec"]["externalTrafficPolicy"] = "Local".into();
            service["spec"]["selector"] = json!({"edge": "yes"});
        };
        store.modify(&SERVICES, "shop", "gateway", balance).expect("the Service");
        after(30).await;
        store
            .modify(&NODES, "", "worker-2", |node| node["metadata"]["labels"][EXCLUDED] = "true".into())
            .expect("the node");
    });
    assert!(watched.was_failing(), "{:#?}", watched.lines);
}

/// Starts a Job on the first new node, and lets its pod exit with 1.
async fn fail_job_on_new_node(env: &TestEnv) {
    let store = env.sim.store();
    while store.get(&NODES, "", "worker-1").is_some() {
        after(1).await;
    }
    let nodes = env.nodes();
    let is_new = |node: &&std::sync::Arc<Value>| {
        node["status"]["nodeInfo"]["kubeletVersion"] == "v1.34.3" && node["metadata"]["name"] != "cp-1"
    };
    let node = &nodes.iter().find(is_new).expect("a new node")["metadata"]["name"];
    let pod = json!({"restartPolicy": "Never", "nodeName": node, "containers": [{"name": "main", "image": "tests"}]});
    let spec = json!({"backoffLimit": 0, "template": {"spec": pod}});
    store
        .create(&JOBS, json!({"metadata": {"name": "tests", "namespace": "ci"}, "spec": spec}))
        .expect("a Job");

    after(8).await;
    let pods = store.list(&PODS, Some("ci"));
    let fail = |pod: &mut Value| {
        pod["status"]["phase"] = "Failed".into();
        pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
        pod["status"]["containerStatuses"][0]["ready"] = false.into();
        pod["status"]["containerStatuses"][0]["state"] =
            json!({"terminated": {"exitCode": 1, "reason": "Error"}});
    };
    store.modify(&PODS, "ci", pods[0]["metadata"]["name"].as_str().expect("a name"), fail).expect("the pod");
}

#[test]
fn job_that_fails_by_itself_on_a_new_node_is_not_blamed() {
    let scenario = "size = { control_planes = 1, workers = 2 }\nnode = [{ name = 'cp-1', version = 'v1.34.3' }]\n\
        workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 2, port = 80, budget = { min_available = 1 } }]\n\
        actor = [{ kind = 'cluster-api', at = '15s', launch = '3s', interval = '5s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2'] }]";
    let watched = Watched::json(scenario, fail_job_on_new_node);
    assert_eq!((watched.exit, watched.was_failing()), (Some(Exit::Done), false));
}

#[test]
fn harmless_update_of_an_untidy_cluster_is_short_and_calm() {
    let scenario = "size = { control_planes = 1, workers = 4 }\nnode = [{ name = 'cp-1', version = 'v1.34.3' }]\n\
        workload = [\n\
        { kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 6, port = 80, budget = { max_unavailable = 1 } },\n\
        { kind = 'Deployment', namespace = 'shop', name = 'admin', port = 80 },\n\
        { kind = 'StatefulSet', namespace = 'shop', name = 'store', replicas = 3, spread = true, budget = { max_unavailable = 1 } },\n\
        { kind = 'Deployment', namespace = 'team', name = 'forgotten', replicas = 2, crash = true },\n\
        { kind = 'Deployment', namespace = 'team', name = 'huge', cpu = '500' },\n\
        { kind = 'CronJob', namespace = 'team', name = 'broken', schedule = '* * * * *', crash = true, backoff_limit = 0 },\n\
        { kind = 'CronJob', namespace = 'team', name = 'report', schedule = '* * * * *', runs = '5s' },\n\
        { kind = 'DaemonSet', namespace = 'ops', name = 'agent' }]\n\
        actor = [{ kind = 'TOOL', at = '200s', launch = '20s', interval = '20s', version = 'v1.34.3', \
        nodes = ['worker-1', 'worker-2', 'worker-3', 'worker-4'] }]";
    for tool in ["hand", "cluster-api", "kops"] {
        let scenario = scenario.replace("TOOL", tool);
        let watched = Watched::run(&scenario, WatchArgs::default(), Detail::Status, HOUR, async |_| {});
        let text = watched.lines.join("\n");
        assert!(text.lines().count() <= 25 && !text.contains(" failing "), "{tool}\n{text}");
        assert_eq!(watched.exit, Some(Exit::Done), "{tool}\n{text}");
    }
}
