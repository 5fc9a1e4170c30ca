//! The invariant "Advice ends as promised": if the user does what a plan or `resolve` recommends, and nothing else goes
//! wrong, that ends within its timeout, with no outage that the advice did not name.

use crate::availability::Availability;
use crate::harness::dice::Dice;
use crate::harness::front_end::policy;
use crate::harness::play::in_virtual_time;
use pitstop::backend::clock::now;
use pitstop::domain::forecast::finishing_wait::FinishingWait;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, DrainVerdict, Kind, NodeName, Request, RunState};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::engine::{Caller, Prepared, prepare};
use pitstop::sim::store::resources::{JOBS, NODES};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WORKLOADS: [&str; 9] = [
    "kind = 'Deployment'",
    "kind = 'Deployment'\nbudget = { min_available = 1 }",
    "kind = 'Deployment'\nreplicas = 3\nready = '40s'\nbudget = { max_unavailable = 1 }",
    "kind = 'Deployment'\nreplicas = 2\nbudget = { max_unavailable = 0 }",
    "kind = 'Deployment'\nreplicas = 2\nbudget = { min_available = 2 }",
    "kind = 'Deployment'\nreplicas = 2\nannotations = { 'karpenter.sh/do-not-disrupt' = 'true' }",
    "kind = 'Deployment'\nreplicas = 2\nlabels = { guarded = 'yes' }",
    "kind = 'StatefulSet'\nclaim = true\nbudget = { min_available = 1 }",
    "kind = 'StatefulSet'\nreplicas = 3\nclaim = true\nbudget = { max_unavailable = 1 }",
];

/// Longer than any wait that a plan of these workloads could promise.
const PATIENCE: Duration = Duration::from_mins(15);

/// The kinds of advice, of which each must occur.
pub const KINDS: [&str; 3] = ["drain", "wait", "remedy"];

#[derive(Default)]
pub struct Followed {
    pub violations: Vec<String>,
    pub reached: Vec<&'static str>,
    /// The applications whose outage the advice has named.
    named: BTreeSet<String>,
}

fn scenario(dice: &mut Dice) -> String {
    // This webhook never lets its pods go, and no operator moves them.
    let mut text = "size = { control_planes = 1, workers = 3 }\n\
                    [[webhook]]\nname = 'evictions.example.org'\ncode = 429\nlabels = { guarded = 'yes' }\n"
        .to_owned();
    for index in 0..3 + dice.up_to(3) {
        text +=
            &format!("[[workload]]\nnamespace = 'shop'\nname = 'app{index}'\n{}\n", dice.pick(&WORKLOADS));
    }
    text
}

/// The Jobs of a scenario have completed before it begins, so this creates one that still has work.
fn start_job(env: &TestEnv, node: &NodeName) {
    let metadata = json!({"labels": {"app": "report"}, "annotations": {"sim.pitstop.dev/runs": "4m"}});
    let pod =
        json!({"nodeName": node, "restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}]});
    let spec = json!({"backoffLimit": 0, "template": {"metadata": metadata, "spec": pod}});
    let job = json!({"metadata": {"name": "report", "namespace": "shop"}, "spec": spec});
    env.sim.store().create(&JOBS, job).expect("a Job");
}

async fn plan(env: &TestEnv, request: &Request) -> Prepared {
    Box::pin(prepare(&env.backends, &policy(), request, &Caller::Plan)).await.expect("a plan")
}

impl Followed {
    async fn run(&mut self, env: &TestEnv, request: &Request, kind: &'static str) {
        self.reached.push(kind);
        let run = Box::pin(User::new(&env.backends).automatic(true).begin(request)).await;
        let state = timeout(PATIENCE, Box::pin(run.finish())).await.ok().map(|(view, _)| view.state);
        if state != Some(RunState::Done) {
            self.violations.push(format!("advice/{kind}: {state:?} after {:?}", request.resolve));
        }
    }

    async fn resolve(&mut self, env: &TestEnv, budget: &BudgetKey, node: &NodeName) {
        env.sim
            .store()
            .modify(&NODES, "", node.as_str(), |it| it["spec"]["unschedulable"] = true.into())
            .expect("a node");
        let targets = Targets::OnNode(node.clone());
        let analysis =
            Box::pin(diagnose_budget(&env.backends.cluster, budget, &targets)).await.expect("a diagnosis");
        let offer = analysis.recommendation().and_then(|advice| analysis.offer(advice.remedy));
        let Some(offer) = offer.filter(|offer| offer.is_runnable() && offer.needs.is_empty()) else { return };

        self.named.extend(offer.downtime.then(|| budget.name.to_string()));
        self.run(env, &Request::from_resolution(analysis.choose(offer.remedy)), "remedy").await;
    }

    async fn follow(&mut self, env: &TestEnv, node: NodeName) {
        let mut request = Request::new(Kind::Drain, vec![node.clone()]);
        let first = plan(env, &request).await.forecast.expect("a forecast");
        for budget in &first.verdict().blocking_budgets() {
            Box::pin(self.resolve(env, budget, &node)).await;
        }

        let forecast = plan(env, &request).await.forecast.expect("a forecast");
        let wait =
            FinishingWait::find(forecast.cluster.pods().on_node(&node).iter().map(|pod| &**pod), now());
        request.drain.wait = wait.as_ref().map(FinishingWait::to_wait);

        // A plan that is unclear, or needs a decision, promises nothing.
        let prepared = plan(env, &request).await;
        let is_ready = prepared.readiness() == Readiness::Ready;
        let forecast = prepared.forecast.expect("a forecast");
        if !is_ready || !matches!(forecast.verdict(), DrainVerdict::Finishes | DrainVerdict::Waits { .. }) {
            return;
        }
        let down = forecast.pods().filter(|pod| pod.causes_downtime());
        let rows = down.filter_map(|pod| forecast.cluster.pods().rows().get(&pod.pod));
        self.named.extend(rows.map(|row| row.application().to_owned()));

        self.run(env, &request, if wait.is_some() { "wait" } else { "drain" }).await;
        let jobs = env.sim.store().list(&JOBS, Some("shop"));
        if wait.is_some() && jobs.iter().any(|job| job["status"]["failed"].as_u64() > Some(0)) {
            self.violations.push("advice/wait: a Job has not finished".to_owned());
        }
    }
}

/// Follows the advice for one node of the cluster of a seed.
pub fn play(seed: u64) -> Followed {
    let mut dice = Dice::new(seed);
    let node = NodeName::from(dice.pick(&["worker-1", "worker-2", "worker-3"]));
    let scenario = scenario(&mut dice);
    let has_job = seed.is_multiple_of(2);

    let played = in_virtual_time(seed, || async {
        let env = TestEnv::new(&scenario);
        if has_job {
            start_job(&env, &node);
        }
        sleep(Duration::from_secs(5)).await;
        let mut availability = Availability::new(env.sim.store());
        let mut followed = Followed::default();
        tokio::select! {
            () = Box::pin(followed.follow(&env, node)) => {}
            () = availability.follow() => panic!("the history is incomplete"),
        }

        let outages = availability.periods(now().0).into_iter().filter(|period| period.is_down);
        let unnamed: Vec<_> = outages.filter(|period| !followed.named.contains(&period.app)).collect();
        followed.violations.extend(unnamed.iter().map(|period| format!("advice/outage: {period:?}")));
        followed
    });

    let mut followed =
        played.unwrap_or_else(|_| Followed { violations: vec!["panic".to_owned()], ..Followed::default() });
    for text in &mut followed.violations {
        text.insert_str(0, &format!("seed {seed}: "));
    }
    followed
}
