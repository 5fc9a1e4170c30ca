//! Tests for sorting and filtering the rows of each pane.

use super::*;
use crate::samples;
use pitstop_domain::BudgetKey;

#[test]
fn sorts_nodes_by_severity_then_name() {
    let mut model = samples::model();
    let names: Vec<_> = visible_nodes(&model).into_iter().map(|row| row.name.0.as_str()).collect();
    assert_eq!(names, ["worker-2", "worker-1", "cp-1", "cp-2", "cp-3"], "NotReady, Cordoned, Ready by name");
    model.lists.nodes.query.descending = true;
    assert_eq!(visible_nodes(&model)[0].name.0, "cp-1");
}

#[test]
fn filters_nodes_by_state_and_role() {
    let mut model = samples::model();
    let count = |model: &mut Model, filter: &str| {
        model.lists.nodes.query.filter = filter.into();
        visible_nodes(model).len()
    };
    assert_eq!(count(&mut model, "control"), 3);
    assert_eq!(count(&mut model, "cordoned"), 1);
    assert_eq!(count(&mut model, "leader"), 1);
    assert_eq!(count(&mut model, "!worker ready"), 3);
}

#[test]
fn sorts_permanently_blocking_budgets_first() {
    let model = samples::model();
    let rows = visible_budgets(&model);
    assert_eq!(rows[0].key, BudgetKey { namespace: "team-a".into(), name: "api".into() });
    assert_eq!(
        budget_nodes(&model, rows[0]).into_keys().map(|node| node.0).collect::<Vec<_>>(),
        ["worker-1"]
    );
}

#[test]
fn filters_log_by_node_and_level() {
    let mut model = samples::model();
    for (level, node) in [("info", "cp-1"), ("warn", "cp-1"), ("error", "cp-2")] {
        model.log.push(samples::log_line(level, node, "text"));
    }
    model.lists.log.query.filter = "node:cp-1".into();
    assert_eq!(visible_log(&model).len(), 2);
    model.lists.log.query.filter = "level:warn".into();
    assert_eq!(visible_log(&model).len(), 2);
    model.lists.log.query.filter = "node:cp-1 level:error".into();
    assert_eq!(visible_log(&model).len(), 0);
}

#[test]
fn collapses_repeated_events_unless_filtered_by_origin() {
    let mut model = samples::model();
    let before = visible_log(&model).len();
    let event = |level, text: &str| pitstop_domain::base::log::LogLine {
        origin: pitstop_domain::base::log::Origin::Event,
        ..samples::log_line(level, "worker-1", text)
    };

    for (level, text) in [
        ("info", "NodeHasSufficientMemory worker-1: Node worker-1 status is now: NodeHasSufficientMemory"),
        ("warn", "BackOff shop/web-6d4cf-abcde: Back-off restarting failed container"),
        ("warn", "BackOff shop/web-6d4cf-fghij: Back-off restarting failed container"),
        ("warn", "BackOff shop/cart-79c5b-klmno: Back-off restarting failed container"),
    ] {
        model.log.push(event(level, text));
    }

    let shown: Vec<&str> =
        visible_log(&model).iter().skip(before).map(|(_, line)| &line.text[..18]).collect();
    assert_eq!(shown, ["BackOff shop/web-6", "BackOff shop/cart-"]);
    model.lists.log.query.filter = "from:event".into();
    assert_eq!(visible_log(&model).len(), 4);
}

#[test]
fn status_report_keeps_the_cached_order_of_the_nodes() {
    use pitstop_domain::{Delta, Observation};

    let mut model = crate::samples::model();
    let key_set = model.known.cluster.nodes.key_set_id();
    let report = Observation::Nodes(Delta::Upsert(crate::samples::node("worker-1")));
    let msg = crate::update::msg::Msg::Observed(model.known.generation, report);

    crate::update::update(&mut model, msg);
    assert_eq!(model.known.cluster.nodes.key_set_id(), key_set);
}
