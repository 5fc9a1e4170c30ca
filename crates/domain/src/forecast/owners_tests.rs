//! Tests for how Jobs and StatefulSets react when one of their pods is stopped.

use super::*;

#[test]
fn a_pod_that_stands_behind_one_that_crashes_may_not_start_again() {
    let of_set = |name: &str, on: &str| {
        let pod = crate::pod::sample_of("data", "pg", name);
        let owner = Owner { kind: "StatefulSet".into(), ..(**pod.owner.as_ref().unwrap()).clone() };
        PodRow { node: Some(on.into()), owner: Some(owner.into()), ..pod }
    };
    let nodes = [node("worker-1"), node("worker-2"), node("worker-3")];
    let told = |first: PodRow| {
        let pods = [first, of_set("pg-1", "worker-1"), of_set("pg-2", "worker-3")];
        forecast(&scene(&cluster(&nodes, &pods, &[])), &["worker-1".into()], &DrainOptions::default())
    };
    assert_eq!(findings(&told(of_set("pg-0", "worker-2"))), []);
    let waiting = Some("CrashLoopBackOff".into());
    let crashes = told(PodRow { ready: false, waiting, ..of_set("pg-0", "worker-2") });
    assert_eq!(findings(&crashes)[0].0, "behind-another");
    let why = "may not start again: pg-0 comes first, and is not Ready: CrashLoopBackOff";
    assert!(crashes[0].pods[0].warnings.contains(&why.to_owned()), "{:?}", crashes[0].pods[0].warnings);
}

#[test]
fn a_job_may_fail_for_good_with_its_pod() {
    let names = ["a", "b"];
    let pods: Vec<PodRow> = fleet("batch", "worker-1", &names)
        .into_iter()
        .map(|pod| PodRow {
            owner: Some(
                Owner {
                    kind: "Job".into(),
                    uid: "job".into(),
                    name: "migrate".into(),
                    ..(**pod.owner.as_ref().unwrap()).clone()
                }
                .into(),
            ),
            ..pod
        })
        .collect();
    let nodes = [node("worker-1"), node("worker-2")];
    let told = |limit: Option<u32>, options: &DrainOptions| {
        let mut cluster = ClusterState::of(nodes.to_vec(), pods.clone(), []);
        if let Some(limit) = limit {
            let job = JobRow { uid: "job".into(), limit, ..JobRow::default() };
            cluster.see(Observation::Jobs(Delta::Reset(vec![job])));
        }
        one(forecast(&scene(&cluster), &["worker-1".into()], options)).pods
    };
    let usual = DrainOptions::default();
    let ends = |limit| told(limit, &usual).into_iter().map(|pod| pod.replacement).collect::<Vec<_>>();
    assert_eq!(ends(Some(2)), [Replacement::Elsewhere, Replacement::Elsewhere]);
    assert!(matches!(&ends(Some(1))[..], [Replacement::Elsewhere, Replacement::FailsJob { .. }]));
    let one_too_many = NodeForecast {
        node: "worker-1".into(),
        verdict: DrainVerdict::Finishes,
        pods: told(Some(0), &usual),
    };
    assert!(stops(&[one_too_many]).next().is_some(), "it is not for --yes to decide");
    let lost = &told(Some(0), &usual)[0].warnings;
    assert!(
        lost.iter().any(|words| words.starts_with("Job migrate fails for good: a stopped pod")),
        "{lost:?}"
    );
    assert!(matches!(ends(None)[0], Replacement::Unclear { .. }));
}
