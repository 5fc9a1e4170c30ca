//! Decides from the comparison of single paths whether a node has lost a direction of the pod network.

use super::record::{HealthChange, HealthRecord, Reading, Subject, Trend, compare};
use crate::cluster::pod_network::{PodPath, Probe, Reach, WorkingPath};

/// The second test of the paths that had worked.
#[derive(Debug, Default)]
pub struct SecondTest {
    pub probes: Vec<Probe>,
    /// The paths of which one end is gone or has moved. Any other path without a result could not be tested.
    pub moved: Vec<PodPath>,
}

/// What has become of some paths that lead the same way.
#[derive(Debug, PartialEq, Eq)]
pub enum PathsNow {
    Work,
    /// Holds the connections that have become worse.
    Fail(Vec<Probe>),
    Unknown,
    Moved,
}

impl SecondTest {
    /// One connection proves that packets arrive, so a policy for one workload fails nothing.
    pub fn judge(&self, paths: &[WorkingPath]) -> PathsNow {
        let mut before = HealthRecord::default();
        let mut after = HealthRecord::default();
        for WorkingPath { path, connection } in paths {
            before.paths.insert(path.clone(), Reading::Known(*connection));
            if self.moved.contains(path) {
                after.paths.insert(path.clone(), Reading::Absent);
            } else if let Some(now) = self.probe_of(path).and_then(Probe::connection) {
                after.paths.insert(path.clone(), Reading::Known(now));
            }
        }

        let mut passed = Vec::new();
        let mut worse = Vec::new();
        let mut is_unknown = false;
        for HealthChange { subject, trend } in compare(&before, &after) {
            let Subject::Path(path) = subject else { continue };
            match trend {
                Trend::NoWorse { .. } | Trend::Unstable(_) => passed.extend(self.probe_of(&path).cloned()),
                Trend::Worse(_) => worse.extend(self.probe_of(&path).cloned()),
                Trend::Unknown(_) => is_unknown = true,
                Trend::Deleted | Trend::NotChecked(_) => {}
            }
        }

        if passed.iter().any(|probe| worse.iter().all(|loss| disproves(probe, loss))) {
            PathsNow::Work
        } else if !worse.is_empty() {
            PathsNow::Fail(worse)
        } else if is_unknown {
            PathsNow::Unknown
        } else {
            PathsNow::Moved
        }
    }

    fn probe_of(&self, path: &PodPath) -> Option<&Probe> {
        self.probes.iter().find(|probe| probe.path == *path)
    }

    /// Returns whether `loss` concerns one workload or Service on other nodes too, while the pod network works.
    /// `controls` are connections that tell these cases apart.
    pub fn excuses(&self, loss: &Probe, controls: &[Probe]) -> bool {
        let is_of_family = |probe: &&Probe| probe.path.is_second_family == loss.path.is_second_family;
        let mut all = self.probes.iter().chain(controls).filter(is_of_family);
        if !all.any(|probe| probe.path.crosses_pod_network() && disproves(probe, loss)) {
            return false;
        }

        // The same connection with another node at exactly one end.
        let is_counterpart = |control: &&Probe| {
            let PodPath { from, to, workload, .. } = &control.path;
            *workload == loss.path.workload && (*from == loss.path.from) != (*to == loss.path.to)
        };
        let tested =
            controls.iter().filter(is_of_family).filter(is_counterpart).filter(|it| it.reach.is_some());
        let (working, failing): (Vec<&Probe>, Vec<&Probe>) = tested.partition(|it| disproves(it, loss));

        // Only a leader may listen, and another host may reach a Service through a pod of its own.
        let is_one_enough = loss.reach == Some(Reach::Refused) || loss.path.to.is_none();
        !failing.is_empty() && (working.is_empty() || is_one_enough)
    }
}

/// Returns whether `probe` got further than `loss`. A firewall that rejects everything also refuses.
fn disproves(probe: &Probe, loss: &Probe) -> bool {
    match probe.reach {
        Some(Reach::Accepted) => true,
        Some(Reach::Refused) => loss.reach == Some(Reach::Unreachable),
        Some(Reach::Unreachable) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod_network::{NetworkBaseline, PodAddress};
    use Reach::{Accepted, Refused, Unreachable};

    /// Returns a connection from `peer`.
    fn probe(workload: &str, node: &str, reach: Option<Reach>) -> Probe {
        let addresses = vec!["127.0.0.1:80".parse().unwrap()];
        let pod = PodAddress {
            node: node.into(),
            workload: workload.to_owned(),
            is_daemon: true,
            is_host_port: false,
            addresses,
        };
        Probe { reach, ..Probe::to_pod(&"peer".into(), &pod).remove(0) }
    }

    /// Judges the paths to one workload for each pair of results.
    fn judge(results: &[(Reach, Option<Reach>)]) -> PathsNow {
        let named = || results.iter().zip(["a", "b"]);
        let before: Vec<Probe> = named().map(|(it, name)| probe(name, "node", Some(it.0))).collect();
        let probes = named().map(|(it, name)| probe(name, "node", it.1)).collect();
        SecondTest { probes, moved: Vec::new() }.judge(&NetworkBaseline::of(&"node".into(), &before).working)
    }

    #[test]
    fn refusal_proves_a_path_only_against_dropped_packets() {
        let closed = (Refused, Some(Refused));
        assert_eq!(judge(&[closed, (Accepted, Some(Unreachable))]), PathsNow::Work);
        assert!(matches!(judge(&[closed, (Accepted, Some(Refused))]), PathsNow::Fail(_)));
        assert_eq!(judge(&[(Accepted, Some(Accepted)), (Accepted, Some(Refused))]), PathsNow::Work);
    }

    #[test]
    fn missing_result_is_unknown_unless_another_path_works() {
        assert_eq!(judge(&[(Accepted, None)]), PathsNow::Unknown);
        assert_eq!(judge(&[(Accepted, None), (Accepted, Some(Accepted))]), PathsNow::Work);
    }

    #[test]
    fn refusal_on_another_port_is_no_loss() {
        let before = NetworkBaseline::of(&"node".into(), &[probe("a", "node", Some(Accepted))]);
        let mut now = probe("a", "node", Some(Refused));
        now.address.set_port(8080);
        assert_eq!(
            SecondTest { probes: vec![now], moved: Vec::new() }.judge(&before.working),
            PathsNow::Work
        );
    }

    #[test]
    fn one_workload_is_excused_but_never_all() {
        let loss = probe("a", "node", Some(Unreachable));
        for (same, other, is_excused) in
            [(Unreachable, Accepted, true), (Unreachable, Unreachable, false), (Accepted, Accepted, false)]
        {
            let controls = [probe("a", "next", Some(same)), probe("b", "next", Some(other))];
            assert_eq!(SecondTest::default().excuses(&loss, &controls), is_excused, "{same:?} {other:?}");
        }
    }
}
