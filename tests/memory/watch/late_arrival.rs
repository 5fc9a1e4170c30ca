//! Tests for a console that is opened while a rolling update is stuck.

use crate::screens::{self, NOW, cluster};
use pitstop::console::model::Setup;
use pitstop::console::{Model, Msg};
use pitstop::domain::cluster::budget;
use pitstop::domain::{
    Amount, BudgetConstraint, Delta, Generation, Liveness, NodeRow, Observation, UpdatePace,
};
use std::time::Duration;

/// Returns the initial lists of a cluster whose manual upgrade is stuck at worker-2.
fn initial_lists() -> [Vec<Observation>; 3] {
    let upgraded = |name| NodeRow { version: "v1.35.1".to_owned(), ..cluster::node(name) };
    let stuck = NodeRow { cordoned: true, ..cluster::node("worker-2") };
    let nodes = vec![upgraded("cp-1"), upgraded("worker-1"), stuck, cluster::node("worker-3")];
    let pod = cluster::pod("billing", "invoices", 0, "worker-2");
    let pdb =
        budget::sample_of("billing", "invoices", BudgetConstraint::MinAvailable(Amount::Pods(1)), [1, 1, 1]);
    [
        vec![Observation::Nodes(Delta::Reset(nodes))],
        vec![Observation::Pods(vec![Delta::Reset(vec![pod.into()])])],
        vec![Observation::Budgets(Delta::Reset(vec![pdb]))],
    ]
}

#[test]
fn stuck_update_is_shown_whatever_order_the_lists_arrive_in() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut model = Model::new(Setup::default(), (120, 40), NOW);
        let generation = Generation(1);
        let lists = initial_lists();
        let mut now = NOW;
        screens::send(&mut model, Msg::Connected(generation, "lab".to_owned()));
        screens::send(&mut model, Msg::Observed(generation, Observation::Liveness(Liveness::Live(now))));

        for index in order {
            for observation in lists[index].clone() {
                screens::send(&mut model, Msg::Observed(generation, observation));
            }
            now = now.plus(Duration::from_secs(1));
            screens::send(&mut model, Msg::Tick(now));
        }

        let pace = model.watch.update.pace(now);
        assert!(matches!(pace, UpdatePace::Stuck(_)) && model.watch.shows_banner, "{order:?}: {pace:?}");
    }
}
