//! A pod whose template names its node returns at once, and is evicted only once.

use super::{accepting, cluster_as, drain, plan};
use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Replacement, Request};
use pitstop::engine::Caller;
use pitstop::sim::store::resources::DEPLOYMENTS;
use serde_json::Value;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn only_a_drain_that_has_not_accepted_it_fails() {
    let reboot = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    for (request, expected) in
        [(drain(), Exit::Findings), (accepting("pods-left"), Exit::Done), (reboot, Exit::Done)]
    {
        let mut env =
            cluster_as(None, "[[workload]]\nkind = 'Deployment'\nnamespace = 'ops'\nname = 'agent'").await;
        // The history would lack the command's confirmation.
        env.auditor = None;
        let pin = |it: &mut Value| it["spec"]["template"]["spec"]["nodeName"] = "worker-1".into();
        env.sim.store().modify(&DEPLOYMENTS, "ops", "agent", pin).unwrap();
        tokio::time::sleep(Duration::from_mins(1)).await;

        let forecast = plan(&env, &Caller::Plan).await.forecast.unwrap();
        assert!(
            forecast
                .pods()
                .any(|pod| matches!(pod.replacement, Replacement::Returns { names_node: true, .. }))
        );
        assert_eq!(with_yes(&env.backends, request).await, expected);

        let journals =
            std::fs::read_dir(pitstop::engine::journal::directory(&env.backends.settings.state_dir));
        let text: String =
            journals.unwrap().flat_map(|it| std::fs::read_to_string(it.unwrap().path())).collect();
        assert_eq!(text.matches("evicting pod ops/agent").count(), 1);
    }
}
