//! Tests for the ranking of problems, and for what counts as expected.

use super::*;
use crate::base::failure::{Failure, FailureKind};
use crate::cluster::etcd::{EtcdView, MemberHealth, MemberRow, MemberStatus};
use crate::cluster::node::{NodeRow, Readiness};
use crate::cluster::pod::PodRow;
use ProblemKind::{ApiUnavailable, ControlPlaneNode, Isolated, MissingData, QuorumLost};
use Urgency::{Critical, Expected, Warning};

fn refused() -> Failure {
    Failure::new(FailureKind::Unreachable, "refused")
}

fn cluster(down: &[u64]) -> ClusterState {
    let node = |id| NodeRow {
        roles: vec!["control-plane".into()],
        readiness: Readiness::Ready,
        ..NodeRow::placeholder(format!("cp-{id}").as_str().into())
    };

    let status = MemberStatus {
        at: Stamp(0),
        latency: Duration::ZERO,
        version: "3.6.5".into(),
        leader: u64::from(down.len() < 2),
        term: 1,
        index: 1,
        applied: 1,
        db_size: 1,
        db_in_use: 1,
        quota: None,
        revision: 1,
        errors: Vec::new(),
        downgrading: false,
    };

    let member = |id| MemberRow {
        id,
        name: format!("cp-{id}"),
        node: Some(node(id).name),
        learner: false,
        health: if down.contains(&id) { MemberHealth::Stopped(refused()) } else { MemberHealth::Healthy },
        status: Some(status.clone()),
        lag: None,
        peer_urls: Vec::new(),
    };

    let mut cluster = ClusterState::from_rows([1, 2, 3].map(node), Vec::<PodRow>::new(), []);
    cluster.etcd = Some(EtcdView { members: [1, 2, 3].map(member).into(), ..EtcdView::default() });
    cluster
}

#[test]
fn ranks_causes_first_and_expects_only_the_serviced_node() {
    let rebooting = Some(Service::OnTime("rebooting"));
    // The members that are down, the sources that fail, the work on cp-2, and the first problem.
    let cases = [
        (vec![], vec![], None, None),
        (vec![2], vec![], rebooting, Some((ControlPlaneNode, Expected))),
        (vec![3], vec![], rebooting, Some((ControlPlaneNode, Critical))),
        (vec![2], vec![], Some(Service::Overdue), Some((ControlPlaneNode, Critical))),
        (vec![2, 3], vec![Source::Api], rebooting, Some((QuorumLost, Critical))),
        (vec![], vec![Source::Api], None, Some((ApiUnavailable, Critical))),
        (vec![], vec![Source::Etcd], None, Some((MissingData, Warning))),
        (vec![], vec![Source::Api, Source::Etcd, Source::Ssh], None, Some((Isolated, Critical))),
    ];

    for (down, failing, service, expected) in cases {
        let liveness = |source| {
            if failing.contains(&source) {
                Liveness::Failing { last: None, report: refused() }
            } else {
                Liveness::Live(Stamp(0))
            }
        };

        let problems = assess(&Observations {
            now: Stamp(0),
            cluster: &cluster(&down),
            sources: &[Source::Api, Source::Etcd, Source::Ssh]
                .map(|source| (source, liveness(source)))
                .into(),
            findings: &[],
            unchecked: &[],
            etcd_history: &EtcdHistory::default(),
            chains: &BTreeMap::new(),
            service: &|node| service.filter(|_| node.as_str() == "cp-2"),
        });
        assert_eq!(problems.first().map(|first| (first.kind, first.urgency)), expected, "{problems:#?}");
    }
}

#[test]
fn quorum_is_lost_only_if_the_members_that_respond_show_it() {
    use crate::base::failure::LoginFailure;
    use crate::cluster::sighting::Presence::{Down, Unobservable, Up};

    let locked_out =
        Failure { no_login: Some(LoginFailure::NotAccepted), ..Failure::new(FailureKind::Identity, "key") };
    for (failure, leader, expected) in
        [(&locked_out, 2, Up), (&refused(), 2, Up), (&locked_out, 0, Unobservable), (&refused(), 0, Down)]
    {
        let mut etcd = cluster(&[]).etcd.expect("a view");
        etcd.members[0].status.as_mut().expect("a status").leader = leader;
        for member in &mut etcd.members[1..] {
            member.health = MemberHealth::Silent(failure.clone());
        }
        assert_eq!(etcd.quorum_presence(), expected, "{failure}, leader {leader}");
    }
}
