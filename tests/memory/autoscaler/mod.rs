//! Tests on clusters whose nodes are added and removed by Cluster Autoscaler or Karpenter.

mod diagnosis;
mod growth;
mod guard;
mod last_pods;
mod prospects;
mod removal;
mod reports;

use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Policy, Request};
use pitstop::engine::{Caller, Prepared, prepare};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const KINDS: [&str; 2] = ["kind = 'cluster-autoscaler'", "kind = 'karpenter'"];
const FAILURE: &str = "failure = { after = '90s', message = 'quota exceeded' }";
/// Three replicas, of which one may be missing.
const GUARDED: &str = "replicas = 3\nbudget = { max_unavailable = 1 }";

/// Describes a Deployment whose pods are too large for `worker-2`.
fn app(name: &str, extra: &str) -> String {
    format!(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\nmemory = '7Gi'\n{extra}\n"
    )
}

/// Starts a cluster in which all `workloads` run on `worker-1`. A new node takes four minutes.
async fn cluster(autoscaler: Option<&str>, workloads: &str) -> TestEnv {
    cluster_as(None, autoscaler, workloads).await
}

async fn cluster_as(user: Option<&str>, autoscaler: Option<&str>, workloads: &str) -> TestEnv {
    let nodes = "[size]\ncontrol_planes = 1\nworkers = 2\n[[node]]\nname = 'worker-2'\nmemory = '6Gi'\n";
    let autoscaler =
        autoscaler.map(|keys| format!("[autoscaler]\ndelay = '4m'\n{keys}\n")).unwrap_or_default();
    let env = TestEnv::with_user(&format!("{nodes}{autoscaler}{workloads}"), user);
    sleep(Duration::from_secs(15)).await;
    env
}

/// Takes away what the roles of 0.8.0 did not allow.
fn use_older_role(env: &TestEnv) {
    for resource in ["nodepools", "nodeclaims"] {
        env.sim
            .faults()
            .forbid(RequestFilter { resource: Some(resource.into()), ..RequestFilter::default() });
    }
    forbid_listing_config_maps(env);
    env.sim.faults().forbid(RequestFilter {
        resource: Some("configmaps".into()),
        name: Some("cluster-autoscaler-status".into()),
        ..RequestFilter::default()
    });
}

fn forbid_listing_config_maps(env: &TestEnv) {
    let resource = Some("configmaps".into());
    env.sim.faults().forbid(RequestFilter {
        resource,
        verbs: vec!["list".into()],
        ..RequestFilter::default()
    });
}

fn accepting(finding: &str) -> Request {
    Request { accept: [(finding.to_owned(), "test".to_owned())].into(), ..drain() }
}

fn drain() -> Request {
    Request::new(Kind::Drain, vec!["worker-1".into()])
}

async fn plan(env: &TestEnv, request: &Request) -> Prepared {
    prepare(&env.backends, &Policy::default(), request, &Caller::Plan).await.expect("a plan")
}

fn count_ready(env: &TestEnv) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let is_ready = pod["metadata"]["deletionTimestamp"].is_null()
            && conditions.any(|it: &Value| it["type"] == "Ready" && it["status"] == "True");
        let app = pod["metadata"]["labels"]["app"].as_str().unwrap();
        *counts.entry(app.to_owned()).or_default() += usize::from(is_ready);
    }
    counts
}

#[derive(Debug)]
struct Observed {
    exit: Exit,
    /// The fewest Ready pods that each application has had.
    fewest_ready: BTreeMap<String, usize>,
    took: Duration,
}

/// Runs `request` as `--yes` does.
async fn observe(env: &TestEnv, request: Request) -> Observed {
    let began = Instant::now();
    let mut fewest_ready = count_ready(env);
    let mut run = Box::pin(with_yes(&env.backends, request));
    loop {
        let exit = timeout(Duration::from_millis(500), &mut run).await;
        let ready = count_ready(env);
        for (app, fewest) in &mut fewest_ready {
            *fewest = (*fewest).min(ready.get(app).copied().unwrap_or(0));
        }
        if let Ok(exit) = exit {
            return Observed { exit, fewest_ready, took: began.elapsed() };
        }
    }
}
