//! Tests for the order, the grouping and the consents of a summary.

use super::*;
use crate::cluster::local_volume::{LocalVolume, VolumeClass};
use crate::cluster::node::NodeRow;
use crate::cluster::node::load_balancer::BalancedService;
use crate::cluster::scheduling::ResourceAmounts;
use crate::forecast::drain::tests::{cluster, forecast_input, node, pod};
use crate::forecast::wave::WebhookBackends;

fn single(app: &str, cpu_milli: u64) -> PodRow {
    pod(&format!("{app}-0"), app).with_spec(|spec| spec.requests.cpu_milli = cpu_milli)
}

fn with_volume(app: &str, class: VolumeClass) -> PodRow {
    let volume = LocalVolume { class, path: format!("/{app}").into(), .."files".into() };
    single(app, 0).with_spec(|spec| spec.empty_dirs = vec![volume])
}

/// Drains the first `drained` of two workers with 2 CPUs each. `app41` is behind a load balancer.
fn summarize(pods: &[PodRow], drained: usize, accept: &[&str]) -> RunSummary {
    let allocatable = Some(ResourceAmounts { cpu_milli: 2000, memory: 1 << 30, others: None });
    let nodes = ["worker-1", "worker-2"].map(|name| NodeRow {
        allocatable: allocatable.clone(),
        pod_capacity: None,
        ..node(name)
    });
    let cluster = cluster(&nodes, pods, &[]);
    let (forecast, options) = (forecast_input(&cluster), DrainOptions::default());
    let waves: Vec<_> = nodes[..drained].iter().map(|node| vec![node.name.clone()]).collect();
    let drains = Forecaster::new(&forecast).forecast_in_waves(&waves, &options);

    let edge =
        BalancedService { name: "shop/edge".into(), selector: [("app", "app41")].into(), local_nodes: None };
    let input = SummaryInput {
        options: &options,
        accept: &accept.iter().map(|name| ((*name).to_owned(), "known".to_owned())).collect(),
        importance: &Importance::find(pods, &WebhookBackends::default(), &[edge]),
        surgeable: &BTreeSet::new(),
        is_sequential: true,
    };
    RunSummary::of(&forecast, &drains, input)
}

fn topics(summary: &RunSummary) -> Vec<(Topic, bool)> {
    summary.entries().iter().map(|entry| (entry.topic, entry.is_required)).collect()
}

fn text(summary: &RunSummary, topic: Topic) -> String {
    summary.find(topic).expect("an entry").lines.join("\n")
}

fn flags(summary: &RunSummary) -> Vec<String> {
    let flags = Consent::flags(&summary.advised_consents());
    flags
        .iter()
        .map(|flag| flag.replace("--accept ", "").replace("=\"REASON\"", "").replace('\'', ""))
        .collect()
}

/// worker-2 has 500m free.
fn crowded(victims: usize) -> Vec<PodRow> {
    let mut pods: Vec<PodRow> = (0..=victims).map(|n| single(&format!("app{n}"), 300)).collect();
    pods.push(PodRow { node: Some("worker-2".into()), ..single("search", 1500) });
    pods
}

#[test]
fn sixty_pods_take_one_entry_that_leads_with_the_most_important() {
    let mut pods: Vec<PodRow> = (0..60).map(|n| single(&format!("app{n}"), 0)).collect();
    pods[7].node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    pods[50].labels.insert("k8s-app".into(), "kube-dns".into());
    pods[55].claims.push("data".into());
    pods[58].priority = 10;

    let summary = summarize(&pods, 1, &[]);
    assert_eq!(topics(&summary), [(Topic::Pinned, false), (Topic::ShortGap, false), (Topic::Impact, false)]);
    assert_eq!(text(&summary, Topic::Pinned), "shop/app7 is down until worker-1 is back");
    let gap = text(&summary, Topic::ShortGap);
    assert!(gap.starts_with("shop/app50 (cluster DNS), app41 (LoadBalancer), app55, app58, "), "{gap}");
    assert_eq!(summary.find(Topic::ShortGap).expect("an entry").details.len(), 59);
}

#[test]
fn decisions_come_first_and_name_all_data() {
    let mut pods: Vec<PodRow> = (0..9).map(|n| with_volume(&format!("db{n}"), VolumeClass::Data)).collect();
    pods.extend((0..4).map(|n| with_volume(&format!("tool{n}"), VolumeClass::Unknown)));
    pods.push(with_volume("web", VolumeClass::Scratch));

    let summary = summarize(&pods, 1, &["emptydir:shop/db8"]);
    assert_eq!(
        topics(&summary)[..3],
        [(Topic::DataLost, true), (Topic::FilesLost, true), (Topic::DataLost, false)]
    );
    let lost = text(&summary, Topic::DataLost);
    assert!((0..8).all(|n| lost.contains(&format!("shop/db{n} /db{n}"))) && !lost.contains("web"), "{lost}");

    // The wildcard does not cover data.
    let named = (0..8).map(|n| format!("emptydir:shop/db{n}"));
    assert_eq!(flags(&summary), named.chain(["emptydir:*".to_owned()]).collect::<Vec<_>>());

    let three: Vec<PodRow> = (0..3).map(|n| with_volume(&format!("tool{n}"), VolumeClass::Unknown)).collect();
    assert_eq!(flags(&summarize(&three, 1, &[])), [0, 1, 2].map(|n| format!("emptydir:shop/tool{n}")));
}

#[test]
fn victims_of_one_shortage_share_an_entry_and_appear_in_no_other() {
    let summary = summarize(&crowded(3), 1, &[]);
    assert_eq!(
        topics(&summary),
        [(Topic::NoCapacity, true), (Topic::ShortGap, false), (Topic::Impact, false)]
    );
    assert!(text(&summary, Topic::NoCapacity).contains("request 900m CPU; worker-2 has 200m CPU left"));
    assert!(text(&summary, Topic::ShortGap).starts_with("shop/app0 is down"));
    assert_eq!(flags(&summary), [1, 2, 3].map(|n| format!("last-replica:shop/app{n}")));

    assert_eq!(flags(&summarize(&crowded(4), 1, &[])), ["last-replica:shop/*"]);
}

#[test]
fn accepted_outage_stays_and_needs_no_decision() {
    let summary = summarize(&crowded(2), 1, &["last-replica:shop/*"]);
    assert!(text(&summary, Topic::NoCapacity).contains("would be down until worker-1 is back"));
    assert!(!summary.needs_decision() && flags(&summary).is_empty());
}

#[test]
fn roll_accepts_for_the_pods_that_its_first_drain_has_placed() {
    let mut pods = crowded(2);
    pods[0].key.namespace = "auth".into();
    assert!(flags(&summarize(&pods, 1, &[])).iter().all(|flag| !flag.contains("auth/")));
    assert!(flags(&summarize(&pods, 2, &[])).contains(&"last-replica:auth/app0".to_owned()));
}

#[test]
fn outage_that_a_broken_replica_causes_is_not_advised() {
    let crashing = PodRow {
        node: Some("worker-2".into()),
        has_ready_condition: false,
        waiting: Some("CrashLoopBackOff".into()),
        ..pod("web-1", "web")
    };
    let summary = summarize(&[single("web", 0), crashing], 1, &[]);
    assert_eq!(topics(&summary)[0], (Topic::LastPod, true));
    assert_eq!(summary.advised_consents(), []);
}
