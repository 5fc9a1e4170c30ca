//! Refuses a scenario that needs more memory or time than most machines have, before any of it is generated.

use super::{Action, Kind, Scenario, Workload};

const MAX_PODS: u64 = 300_000;
const MAX_NODES: u64 = 10_000;
/// Each control-plane node runs an API server and an etcd member.
const MAX_CONTROL_PLANES: u64 = 25;

/// Fails if the scenario has too many nodes or pods. The pods of system components are not counted.
pub(super) fn check(scenario: &Scenario) -> Result<(), String> {
    let size = &scenario.size;
    // A `[[node]]` entry with a generated name overrides that node.
    let is_generated = |name: &str, prefix: &str, count: u32| {
        name.strip_prefix(prefix)
            .and_then(|number| number.parse::<u32>().ok())
            .is_some_and(|number| (1..=count).contains(&number))
    };
    let listed = scenario.nodes.iter().filter(|node| !is_generated(&node.name, "cp-", size.control_planes));
    let control_planes = u64::from(size.control_planes)
        + listed.clone().map(|node| u64::from(node.control_plane)).sum::<u64>();

    let added = listed.map(|node| u64::from(!is_generated(&node.name, "worker-", size.workers))).sum::<u64>();
    let on_demand = scenario.autoscaler.as_ref().map_or(0, |autoscaler| u64::from(autoscaler.max));
    let nodes = u64::from(size.control_planes) + u64::from(size.workers) + added + on_demand;
    let workloads = scenario.workloads.iter().map(|workload| peak_pods(scenario, workload, nodes));
    let pods = u64::from(size.pods) + workloads.sum::<u64>();
    let limits = [
        ("control-plane nodes", control_planes, MAX_CONTROL_PLANES),
        ("nodes", nodes, MAX_NODES),
        ("pods", pods, MAX_PODS),
    ];
    match limits.into_iter().find(|(_, count, max)| count > max) {
        Some((noun, count, max)) => Err(format!("too many {noun} ({count}); the maximum is {max}")),
        None => Ok(()),
    }
}

/// Returns the largest number of pods that a workload has at any time.
fn peak_pods(scenario: &Scenario, workload: &Workload, nodes: u64) -> u64 {
    if workload.kind == Kind::DaemonSet {
        return nodes;
    }
    let scaled = scenario.events.iter().filter_map(|event| match &event.action {
        Action::Scale { namespace, name, replicas }
            if *namespace == workload.namespace && *name == workload.name =>
        {
            Some(*replicas)
        }
        _ => None,
    });
    let autoscaled = workload.autoscale.as_ref().map(|autoscale| autoscale.min);
    scaled.chain(autoscaled).fold(workload.replicas, u32::max).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_nodes_and_every_source_of_pods() {
        let web = "[[workload]]\nkind = 'Deployment'\nnamespace = 'a'\nname = 'web'\n";
        let scale = "[[event]]\nat = '1s'\naction = { do = 'scale', namespace = 'a', name = 'web', replicas = 400000 }";
        let agents = web.replace("Deployment", "DaemonSet").repeat(40);
        for (result, expected) in [
            (Scenario::load("big:workers=4000000000"), "too many nodes (4000000003)"),
            (Scenario::load("default:control-planes=1000"), "too many control-plane nodes (1000)"),
            (Scenario::load("big:pods=300001"), "too many pods (300001)"),
            (
                Scenario::parse(&format!("[size]\npods = 200000\n{web}replicas = 200000")),
                "too many pods (400000)",
            ),
            (Scenario::parse(&format!("{web}{scale}")), "too many pods (400000)"),
            (Scenario::parse(&format!("[size]\nworkers = 9997\n{agents}")), "too many pods (400000)"),
        ] {
            let error = result.expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(Scenario::load("big:workers=5000,pods=300000").is_ok());
    }
}
