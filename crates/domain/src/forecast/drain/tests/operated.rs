//! Tests for pods whose operators intercept evictions or adjust PDBs based on unobserved state.

use super::*;

/// The operator's inputs are not observed, so the forecast claims neither that its pods are evicted nor that
/// they stay.
#[test]
fn operator_controlled_evictions_are_unclear() {
    let labeled_pod = |name: &str, node: &str, labels: &[(&str, &str)]| {
        let mut pod = PodRow { node: Some(node.into()), ..pod(name, "data") };
        pod.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        pod
    };
    let pods_with = |labels: &[(&str, &str)]| {
        vec![
            labeled_pod("a", "worker-1", labels),
            labeled_pod("b", "worker-1", labels),
            labeled_pod("c", "worker-2", labels),
        ]
    };

    let kafka = [("strimzi.io/cluster", "kafka")];
    let elastic = [("elasticsearch.k8s.elastic.co/cluster-name", "logs")];
    let with_cleaner =
        [pods_with(&kafka), vec![labeled_pod("cleaner", "worker-2", &[("app", "strimzi-drain-cleaner")])]]
            .concat();

    let one_by_one = [budget("data", 1, 3, 2, 3)];
    let nodes = [node("worker-1"), node("worker-2")];
    for (case, pods, budgets, is_predictable) in [
        ("a machine may not migrate live", pods_with(&[("kubevirt.io", "virt-launcher")]), &[][..], false),
        ("a broker moves when its partitions allow it", with_cleaner, &one_by_one, false),
        ("without the cleaner its budget decides", pods_with(&kafka), &one_by_one, true),
        ("the second one waits for green", pods_with(&elastic), &one_by_one, false),
        ("one alone needs no more than its budget", pods_with(&elastic)[1..].to_vec(), &one_by_one, true),
        (
            "Rook lets the rest of the node go",
            pods_with(&[("rook_cluster", "rook-ceph")]),
            &one_by_one,
            false,
        ),
    ] {
        let result = single(forecast(
            &forecast_input(&cluster(&nodes, &pods, budgets)),
            &["worker-1".into()],
            &DrainOptions::default(),
        ));
        assert_eq!(
            !matches!(result.verdict, DrainVerdict::Unclear { .. }),
            is_predictable,
            "{case}: {:?}",
            result.verdict
        );

        let deletes = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
        let result = single(forecast(
            &forecast_input(&cluster(&nodes, &pods, budgets)),
            &["worker-1".into()],
            &deletes,
        ));
        assert_eq!(result.verdict, DrainVerdict::Finishes, "{case}: deletion bypasses eviction checks");
    }
}

#[test]
fn pods_that_an_operator_recreates_neither_complete_nor_are_lost() {
    let mut manager = PodRow { may_exit: true, ..pod("manager", "manager") };
    manager.labels.insert("longhorn.io/component".into(), "instance-manager".into());
    manager.owner.as_mut().unwrap().api_version = "longhorn.io/v1beta2".into();
    let guard =
        PodRow { owner: None, ..crate::cluster::pod::sample_of("openshift-etcd", "guard", "etcd-guard") };
    for result in
        forecast_for(&[manager, guard], &[], &DrainOptions { force: true, ..DrainOptions::default() })
    {
        assert!(matches!(result.replacement, Replacement::Nowhere { returns: true, .. }), "{result:?}");
        assert_eq!(result.warning(WarningKind::Work).or(result.warning(WarningKind::NotRecreated)), None);
    }
}
