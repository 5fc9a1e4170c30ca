//! Incidents without a run. A console watches a cluster with one or two faults, and what it then shows is
//! compared with what happened, and with what `pitstop check` finds.

use crate::harness::dice::Dice;
use futures::FutureExt as _;
use pitstop::backend::dial::Dialer;
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions};
use pitstop::commands::check::evaluate;
use pitstop::console::Model;
use pitstop::console::status::alarm::problems;
use pitstop::console::status::phase::describe_quorum;
use pitstop::domain::GateId;
use pitstop::domain::health::assessment::{Problem, ProblemKind, Urgency};
use pitstop::domain::health::finding::{Finding, collect_findings};
use pitstop::sim::Action;
use pitstop_testkit::console::{block_on_paused, run_console_sized};
use pitstop_testkit::env::TestEnv;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Long enough for the node controller to notice a dead node, and for the console to poll after that.
const SETTLING_TIME: Duration = Duration::from_secs(80);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Incident {
    /// The user has not accepted the keys of these hosts. Nothing is wrong with them.
    UnknownKeys(&'static [&'static str]),
    Crash {
        namespace: &'static str,
        pods: &'static str,
    },
    LeaderStalls(&'static str),
    MemberStops(&'static str),
    PowerFails(&'static [&'static str]),
}

const INCIDENTS: [Incident; 12] = [
    Incident::UnknownKeys(&["cp-2", "cp-3"]),
    Incident::UnknownKeys(&["cp-3"]),
    Incident::Crash { namespace: "calico-system", pods: "calico-node*" },
    Incident::Crash { namespace: "kube-system", pods: "coredns*" },
    Incident::Crash { namespace: "kube-system", pods: "kube-scheduler-cp-2" },
    Incident::Crash { namespace: "shop", pods: "web*" },
    Incident::LeaderStalls("kube-controller-manager"),
    Incident::LeaderStalls("kube-scheduler"),
    Incident::MemberStops("cp-2"),
    Incident::PowerFails(&["cp-3"]),
    Incident::PowerFails(&["worker-1"]),
    Incident::PowerFails(&["worker-1", "worker-2", "worker-3"]),
];

/// So many consecutive seeds start with every incident once.
pub const KINDS: u64 = INCIDENTS.len() as u64;

fn start_cluster(dice: &mut Dice) -> TestEnv {
    let mut env = TestEnv::new(&format!(
        "size = {{ control_planes = {}, workers = {} }}\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 2\n\
         [[workload]]\nkind = 'DaemonSet'\nnamespace = 'calico-system'\nname = 'calico-node'\n\
         priority_class = '{}'\ntolerates = ['*']\n",
        dice.pick(&[3, 3, 3, 5]),
        dice.pick(&[3, 4]),
        dice.pick(&["system-node-critical", "system-cluster-critical"]),
    ));

    let no_route = Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));
    let options = EtcdOptions { access: Access::Ssh, ..EtcdOptions::default() };
    env.backends.etcd = Some(Etcd::new(options, no_route, env.backends.hosts.clone()));
    env
}

/// Causes the incident, and returns the nodes on which it has stopped something.
async fn strike(env: &TestEnv, incident: Incident) -> Vec<&'static str> {
    match incident {
        Incident::UnknownKeys(nodes) => {
            let known = env.sim.machines().iter().filter(|machine| !nodes.contains(&machine.name()));
            let known = known.map(|machine| (machine.name(), machine.address().to_owned()));
            let keys = env.sim.credentials().known_hosts(known).expect("host keys");
            std::fs::write(env.dir.path().join("known_hosts"), keys).expect("a file");
        }
        Incident::Crash { namespace, pods } => {
            env.sim.act(Action::Crash { namespace: namespace.into(), name: pods.into() }).await;
        }
        Incident::LeaderStalls(component) => {
            env.sim.act(Action::StallLeader { component: component.into() }).await;
        }
        Incident::MemberStops(node) => {
            env.set_member_stopped(node, true);
            return vec![node];
        }
        Incident::PowerFails(nodes) => {
            for node in nodes {
                env.sim.machine(node).expect("a machine").power_off();
            }
            return nodes.to_vec();
        }
    }
    Vec::new()
}

/// The invariant `screen/outage`: no outage is claimed that did not happen.
fn invented_outages(env: &TestEnv, model: &Model, stopped: &BTreeSet<&str>) -> Vec<String> {
    let has_quorum = env.sim.ensemble().has_quorum();
    let mut claims =
        Vec::from_iter(describe_quorum(model).filter(|text| has_quorum && text.contains("LOST")));

    for problem in problems(model).into_iter().filter(|problem| problem.urgency == Urgency::Critical) {
        let is_invented = match problem.kind {
            ProblemKind::QuorumLost | ProblemKind::ApiUnavailable => has_quorum,
            _ if !has_quorum => false,
            _ => stopped.is_empty() || problem.nodes.iter().any(|node| !stopped.contains(node.as_str())),
        };
        if is_invented {
            claims.push(problem.text);
        }
    }
    claims.into_iter().map(|claim| format!("screen/outage: {claim}")).collect()
}

/// The invariant `screen/check`: the console shows the finding, its workload, or a problem of its node.
fn is_shown(finding: &Finding, problems: &[Problem]) -> bool {
    let offender = &finding.offender;
    let node = offender.node.as_ref().map_or(offender.name.as_str(), |node| node.as_str());
    let names_it = |text: &String| {
        text.contains(&offender.name) || offender.owner.as_ref().is_some_and(|owner| text.starts_with(owner))
    };
    problems.iter().any(|problem| {
        let is_of_node =
            problem.kind < ProblemKind::Other && problem.nodes.iter().any(|it| it.as_str() == node);
        is_of_node || names_it(&problem.text) || problem.details.iter().any(names_it)
    })
}

/// Plays the incidents of a seed, and describes each violation.
pub fn play(seed: u64) -> Vec<String> {
    let mut dice = Dice::new(seed);
    let mut incidents = vec![INCIDENTS[usize::try_from(seed % KINDS).expect("an index")]];
    if dice.chance(60) {
        incidents.push(dice.pick(&INCIDENTS));
    }

    let violations = block_on_paused(async {
        let env = start_cluster(&mut dice);
        let backends = env.backends.clone();
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        let mut stopped = BTreeSet::new();
        let mut findings = Vec::new();

        // An established session outlives its entry in the known hosts.
        let (early, late): (Vec<Incident>, _) =
            incidents.iter().partition(|it| matches!(it, Incident::UnknownKeys(_)));
        for incident in early {
            strike(&env, incident).await;
        }

        let model = Box::pin(run_console_sized((80, 24), connect, env.dir.path(), async |console| {
            for incident in late {
                tokio::time::sleep(Duration::from_secs(3 + dice.up_to(10))).await;
                stopped.extend(strike(&env, incident).await);
            }
            tokio::time::sleep(SETTLING_TIME).await;
            if let Ok((input, gates)) = Box::pin(evaluate(&env.backends, false, None)).await {
                findings = collect_findings(&gates, input.clock);
            }
            console.hang_up();
        }))
        .await;

        let shown = problems(&model);
        // A PDB that allows no disruption is in its own pane, and is no fault.
        findings.retain(|finding| finding.gates != [GateId::Budgets] && !is_shown(finding, &shown));
        let mut violations = invented_outages(&env, &model, &stopped);
        violations.extend(findings.iter().map(|it| format!("screen/check: {}", it.offender.describe())));
        violations
    });
    violations.into_iter().map(|violation| format!("seed {seed} {incidents:?}: {violation}")).collect()
}
