//! Tests for pods whose operators intercept evictions or adjust PDBs based on unobserved state.

use super::*;

/// The operator's inputs are not observed, so the forecast claims neither that its pods are evicted nor that they stay.
#[test]
fn what_an_operator_decides_by_and_is_not_read_cannot_be_told() {
    let of = |name: &str, node: &str, labels: &[(&str, &str)]| {
        let mut pod = PodRow { node: Some(node.into()), ..pod(name, "data") };
        pod.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        pod
    };
    let two = |labels: &[(&str, &str)]| {
        vec![of("a", "worker-1", labels), of("b", "worker-1", labels), of("c", "worker-2", labels)]
    };
    let kafka = [("strimzi.io/cluster", "kafka")];
    let elastic = [("elasticsearch.k8s.elastic.co/cluster-name", "logs")];
    let cleaned =
        [two(&kafka), vec![of("cleaner", "worker-2", &[("app", "strimzi-drain-cleaner")])]].concat();
    let one_by_one = [budget("data", 1, 3, 2, 3)];
    let nodes = [node("worker-1"), node("worker-2")];
    for (what, pods, budgets, is_told) in [
        ("a machine may not migrate live", two(&[("kubevirt.io", "virt-launcher")]), &[][..], false),
        ("a broker moves when its partitions allow it", cleaned, &one_by_one, false),
        ("without the cleaner its budget decides", two(&kafka), &one_by_one, true),
        ("the second one waits for green", two(&elastic), &one_by_one, false),
        ("one alone needs no more than its budget", two(&elastic)[1..].to_vec(), &one_by_one, true),
        ("Rook lets the rest of the node go", two(&[("rook_cluster", "rook-ceph")]), &one_by_one, false),
    ] {
        let told = one(forecast(
            &scene(&cluster(&nodes, &pods, budgets)),
            &["worker-1".into()],
            &DrainOptions::default(),
        ));
        assert_eq!(
            !matches!(told.verdict, DrainVerdict::Unclear { .. }),
            is_told,
            "{what}: {:?}",
            told.verdict
        );
        let deletes = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
        let told = one(forecast(&scene(&cluster(&nodes, &pods, budgets)), &["worker-1".into()], &deletes));
        assert_eq!(told.verdict, DrainVerdict::Finishes, "{what}: nobody is asked about a deletion");
    }
}
