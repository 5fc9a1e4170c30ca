//! Tests for the size of a lack of capacity, and for the workloads that are named as holding it.

use super::*;

fn requesting(app: &str, on: &str, cpu_milli: u64) -> PodRow {
    let pod = PodRow { node: Some(on.into()), ..pod(&format!("{app}-0"), app) };
    pod.with_spec(|spec| spec.requests.cpu_milli = cpu_milli)
}

/// Drains worker-1. Each worker has 2 CPUs.
fn shortage_of(pods: &[PodRow]) -> Option<Shortage> {
    let allocatable = Some(ResourceAmounts { cpu_milli: 2000, memory: 1 << 30, others: None });
    let nodes =
        ["worker-1", "worker-2"].map(|name| NodeRow { allocatable: allocatable.clone(), ..node(name) });
    let cluster = cluster(&nodes, pods, &[]);
    let (input, drained, options) = (forecast_input(&cluster), ["worker-1".into()], DrainOptions::default());

    let mut forecaster = Forecaster::new(&input);
    let drains = forecaster.forecast(&drained, &options);
    let mut shortage = forecaster.measure_shortage(&drains)?;
    shortage.confirm_relief(&input, &drained, &options);
    Some(shortage)
}

fn holders(shortage: &Shortage) -> Vec<&str> {
    shortage.holders.iter().map(|holder| holder.app.as_str()).collect()
}

fn three_of(cpu_milli: u64) -> Vec<PodRow> {
    ["a", "b", "c"].map(|app| requesting(app, "worker-1", cpu_milli)).to_vec()
}

#[test]
fn states_what_is_requested_and_what_is_left_after_the_other_pods() {
    let broken = PodRow { has_ready_condition: false, ..requesting("importer", "worker-2", 600) };
    let pods = [three_of(300), vec![broken, requesting("search", "worker-2", 950)]].concat();
    let shortage = shortage_of(&pods).expect("a shortage");

    assert_eq!((&shortage.resource, shortage.unplaced.len(), shortage.requested), (&Resource::Cpu, 2, 600));
    assert_eq!(shortage.most_free, ("worker-2".into(), 150));
    assert_eq!((holders(&shortage), shortage.is_relief_confirmed), (vec!["shop/importer"], true));
    assert!(shortage.preemptors.is_empty());
}

#[test]
fn second_holder_is_named_only_if_the_first_is_not_enough() {
    let broken = PodRow { has_ready_condition: false, ..requesting("importer", "worker-2", 100) };
    let pods = [three_of(300), vec![broken, requesting("search", "worker-2", 1450)]].concat();
    let shortage = shortage_of(&pods).expect("a shortage");
    assert_eq!(
        (holders(&shortage), shortage.is_relief_confirmed),
        (vec!["shop/importer", "shop/search"], true)
    );
}

#[test]
fn relief_is_not_claimed_if_pods_would_still_lack_a_place() {
    let others = ["w", "x", "y", "z"].map(|app| requesting(app, "worker-2", 480));
    let shortage = shortage_of(&[three_of(600), others.to_vec()].concat()).expect("a shortage");
    assert_eq!((shortage.holders.len(), shortage.is_relief_confirmed), (2, false));
}

#[test]
fn pod_of_higher_priority_may_preempt() {
    let mut pods = [three_of(300), vec![requesting("search", "worker-2", 1550)]].concat();
    pods[0].priority = 1000;
    assert_eq!(shortage_of(&pods).expect("a shortage").preemptors, ["shop/a".to_owned()].into());

    pods[0].never_preempts = true;
    assert!(shortage_of(&pods).expect("a shortage").preemptors.is_empty());
}

#[test]
fn pod_that_no_node_is_meant_for_lacks_no_resource() {
    assert_eq!(shortage_of(&three_of(300)), None);

    let mut pods = three_of(300);
    pods[0].node_selector.insert("disk".into(), "ssd".into());
    assert_eq!(shortage_of(&pods), None);
}

#[test]
fn drain_is_unclear_if_an_awaited_replacement_races_for_the_last_place() {
    // Without a pod that stays, the drain would let the application go first.
    let staying = |name, app| PodRow { node: Some("worker-2".into()), ..pod(name, app) };
    let pods = [pod("a", "web"), pod("b", "web"), pod("c", "api"), staying("d", "api"), staying("e", "web")];
    for (capacity, is_race) in [(3, true), (5, false)] {
        let nodes = [node("worker-1"), NodeRow { pod_capacity: Some(capacity), ..node("worker-2") }];
        let cluster = cluster(&nodes, &pods, &[budget("web", 1, 3, 2, 3)]);
        let verdict =
            single(forecast(&forecast_input(&cluster), &["worker-1".into()], &DrainOptions::default()))
                .verdict;
        assert_eq!(matches!(verdict, DrainVerdict::Unclear { .. }), is_race, "{verdict:?}");
        assert!(!verdict.is_blocked(), "{verdict:?}");
    }
}
