//! Tests for how Jobs and StatefulSets react when one of their pods is stopped.

use super::{blocking_findings, findings};
use crate::cluster::feed::{Delta, Observation};
use crate::cluster::pod::{Owner, PodRow};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::job::JobRow;
use crate::forecast::drain::tests::{cluster, forecast_for, forecast_input, node, pod, replicas_on, single};
use crate::forecast::drain::verdict::DrainVerdict;
use crate::forecast::drain::warnings::WarningKind;
use crate::forecast::drain::{NodeForecast, Replacement, forecast};
use crate::forecast::options::DrainOptions;

#[test]
fn stateful_set_pod_may_not_restart_behind_crashing_pod() {
    let stateful_pod = |name: &str, node_name: &str| {
        let pod = crate::cluster::pod::sample_of("data", "pg", name);
        let owner = Owner { kind: "StatefulSet".into(), ..(**pod.owner.as_ref().unwrap()).clone() };
        PodRow { node: Some(node_name.into()), owner: Some(owner.into()), ..pod }
    };

    let nodes = [node("worker-1"), node("worker-2"), node("worker-3")];
    let predict = |first: PodRow| {
        let pods = [first, stateful_pod("pg-1", "worker-1"), stateful_pod("pg-2", "worker-3")];
        forecast(
            &forecast_input(&cluster(&nodes, &pods, &[])),
            &["worker-1".into()],
            &DrainOptions::default(),
        )
    };
    assert_eq!(findings(&predict(stateful_pod("pg-0", "worker-2"))), []);

    let waiting = Some("CrashLoopBackOff".into());
    let crashes = predict(PodRow { has_ready_condition: false, waiting, ..stateful_pod("pg-0", "worker-2") });
    assert_eq!(findings(&crashes)[0].0, "behind-another");

    let expected = "may not restart: earlier pod pg-0 is not Ready (CrashLoopBackOff)";
    assert!(
        crashes[0].pods[0].warnings.iter().any(|warning| warning.text == expected),
        "{:?}",
        crashes[0].pods[0].warnings
    );
}

#[test]
fn eviction_fails_job_at_backoff_limit() {
    let names = ["a", "b"];
    let pods: Vec<PodRow> = replicas_on("batch", "worker-1", &names)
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
    let predict = |limit: Option<u32>, options: &DrainOptions| {
        let mut cluster = ClusterState::from_rows(nodes.to_vec(), pods.clone(), []);
        if let Some(limit) = limit {
            let job = JobRow { uid: "job".into(), limit, ..JobRow::default() };
            cluster.observe(Observation::Jobs(Delta::Reset(vec![job])));
        }
        single(forecast(&forecast_input(&cluster), &["worker-1".into()], options)).pods
    };

    let defaults = DrainOptions::default();
    let replacements =
        |limit| predict(limit, &defaults).into_iter().map(|pod| pod.replacement).collect::<Vec<_>>();
    assert_eq!(replacements(Some(2)), [Replacement::Elsewhere, Replacement::Elsewhere]);
    assert!(matches!(&replacements(Some(1))[..], [Replacement::Elsewhere, Replacement::FailsJob { .. }]));

    let one_too_many = NodeForecast {
        node: "worker-1".into(),
        verdict: DrainVerdict::Finishes,
        pods: predict(Some(0), &defaults),
    };
    assert!(blocking_findings(&[one_too_many]).next().is_some(), "--yes must not override this");

    let warnings = &predict(Some(0), &defaults)[0].warnings;
    assert!(
        warnings
            .iter()
            .any(|warning| warning.text.starts_with("Job migrate will fail permanently: a terminated pod")),
        "{warnings:?}"
    );
    assert!(matches!(replacements(None)[0], Replacement::Unclear { .. }));
}

#[test]
fn warns_about_lost_data_and_bare_pods() {
    let mut pinned = pod("a", "web").with_spec(|spec| spec.empty_dirs = vec!["cache".into()]);
    pinned.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());

    let options = DrainOptions { delete_emptydir_data: true, force: true, ..DrainOptions::default() };
    let bare = PodRow { owner: None, ..pod("b", "web") };
    let result = forecast_for(&[pinned, bare], &[], &options);
    assert_eq!(result[0].warnings, [WarningKind::NotRecreated.with("will not be recreated")]);
    assert_eq!(result[1].warnings.len(), 3, "the pinned pod is last: {:?}", result[1].warnings);

    let twins = forecast_for(&[pod("a", "web"), pod("b", "web")], &[], &options);
    let warning =
        "all 2 Ready replicas of ReplicaSet web are on worker-1: evictions wait for Ready replacements";
    assert_eq!(
        twins.into_iter().flat_map(|entry| entry.warnings).map(|warning| warning.text).collect::<Vec<_>>(),
        [warning]
    );
}
