//! A plan names what the hosts show about a reboot.

use super::{forget_host_key, plan, request};
use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Request};
use pitstop::engine::prepare::Readiness;
use pitstop_testkit::env::TestEnv;

#[tokio::test(start_paused = true)]
async fn kubelet_that_depends_on_the_target_alone_stops_its_reboot() {
    let env = TestEnv { auditor: None, ..TestEnv::new("[size]\nworkers = 3\n") };
    let address = env.sim.machine("cp-1").unwrap().address().to_string();
    for node in ["worker-1", "cp-1"] {
        env.sim.host(node).unwrap().update_faults(|faults| faults.api_server = Some(address.as_str().into()));
    }
    forget_host_key(&env, "worker-3");

    let prepared = plan(&env.backends, &request(Kind::Reboot, &["cp-1"])).await;
    assert_eq!(prepared.readiness(), Readiness::Stops);
    assert!(matches!(&prepared.stops[..], [only] if only.message.starts_with("worker-1 would")));
    assert!(prepared.gaps.concat().contains("worker-3"));
    assert_eq!(plan(&env.backends, &request(Kind::Reboot, &["cp-2"])).await.readiness(), Readiness::Ready);

    for kind in [Kind::Reboot, Kind::Roll] {
        let exit = with_yes(&env.backends, Request::new(kind, vec!["cp-1".into()])).await;
        assert_eq!((exit, env.reboots("cp-1")), (Exit::Findings, 0));
    }
    let accept = [("kubelet-server".to_owned(), "planned".to_owned())].into();
    let accepted = Request { accept, ..Request::new(Kind::Reboot, vec!["cp-1".into()]) };
    assert_eq!((with_yes(&env.backends, accepted).await, env.reboots("cp-1")), (Exit::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn staged_image_is_a_change_that_is_not_checked() {
    let env = TestEnv::new("[[node]]\nname = 'worker-1'\nhost = { staged_image = true }\n");
    let prepared = plan(&env.backends, &request(Kind::Reboot, &["worker-1"])).await;
    let next_boot = prepared.next_boots.0.values().flatten().next().unwrap();
    assert_eq!(next_boot.changed, ["the OS image (an update is staged)"]);
    assert!(next_boot.unchecked.contains("the staged OS image"));
}
