//! A DaemonSet is an application if it serves clients outside the cluster.

use super::cluster_as;
use crate::interrupted::repeated::with_yes;
use pitstop::domain::run::summary::Topic;
use pitstop::domain::{Exit, Kind, Policy, Request};
use pitstop::engine::{Caller, journal, prepare};
use pitstop::sim::store::resources::SERVICES;

#[tokio::test(start_paused = true)]
async fn reboot_shows_and_reports_the_outage_of_an_exposed_daemon_set() {
    let alone = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }";
    // The type of its Service, its placement, whether it goes down, and the number of agents' Services that do.
    for (kind, placement, is_down, agents) in
        [("NodePort", alone, true, 0), ("LoadBalancer", "", false, 0), ("ClusterIP", alone, false, 1)]
    {
        let workload = format!(
            "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'shop'\nname = 'edge'\nport = 8080\n{placement}"
        );
        let mut env = cluster_as(None, &workload).await;
        // The history would lack the command's confirmation.
        env.auditor = None;
        env.sim.store().modify(&SERVICES, "shop", "edge", |it| it["spec"]["type"] = kind.into()).unwrap();
        let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);

        let plan =
            Box::pin(prepare(&env.backends, &Policy::default(), &request, &Caller::Plan)).await.unwrap();
        assert_eq!(plan.summary.find(Topic::StoppedDaemon).is_some(), is_down, "{kind}");
        assert!(!plan.summary.needs_decision());

        assert_eq!(with_yes(&env.backends, request).await, Exit::Done);
        let history = journal::History::open(&env.backends.settings.state_dir);
        let view = history.recent_in("sim").find_map(|entry| entry.skim()?.view).unwrap();
        let report = view.outages.unwrap();
        let down =
            report.applications.iter().filter(|it| it.app.name == "edge" && it.is_down() && it.is_over);
        assert_eq!(
            (down.count(), report.agent_services.len()),
            (usize::from(is_down), agents),
            "{kind}: {report:?}"
        );
    }
}
