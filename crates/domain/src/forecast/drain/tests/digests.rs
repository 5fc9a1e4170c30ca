//! Tests for the short form of a forecast.

use super::*;

#[test]
fn digest_of_sixty_pods_is_short_and_leads_with_the_exposed_one() {
    let mut pods: Vec<PodRow> = (0..60).map(|n| pod(&format!("app{n}-0"), &format!("app{n}"))).collect();
    for pod in pods.iter_mut().step_by(3) {
        pod.empty_dirs.push("cache".into());
    }
    pods[7].node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());

    let cluster = cluster(
        &["worker-1", "worker-2"].map(|name| NodeRow { pod_capacity: None, ..node(name) }),
        &pods,
        &[],
    );

    let options = DrainOptions { delete_emptydir_data: true, ..DrainOptions::default() };
    let ingress = crate::cluster::node::load_balancer::BalancedService {
        name: "shop/edge".into(),
        selector: [("app", "app41")].into(),
        local_nodes: None,
    };
    let rows =
        digest(&forecast(&forecast_input(&cluster), &["worker-1".into()], &options), &cluster, &[ingress]);
    let rows: Vec<String> = rows.iter().map(|(topic, text)| format!("{}: {text}", topic.label())).collect();
    assert_eq!(
        rows,
        [
            "Downtime: shop/app41, behind a LoadBalancer Service",
            "Downtime: shop/app7, until worker-1 is back (pinned)",
            "Downtime: 58 other applications without a replica elsewhere",
            "Data lost: unknown files of shop/app0, shop/app12, shop/app15 and 17 more"
        ]
    );
}
