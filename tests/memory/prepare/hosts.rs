//! A plan names what the hosts show about a reboot, although that stops nothing.

use super::{forget_host_key, plan, request};
use pitstop::domain::{Kind, Policy};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Caller, prepare};
use pitstop_testkit::env::TestEnv;

#[tokio::test(start_paused = true)]
async fn kubelet_that_depends_on_the_target_alone_is_a_warning() {
    let env = TestEnv::new("[size]\nworkers = 3\n");
    let address = env.sim.machine("cp-1").unwrap().address().to_string();
    for node in ["worker-1", "cp-1"] {
        env.sim.host(node).unwrap().update_faults(|faults| faults.api_server = Some(address.as_str().into()));
    }
    forget_host_key(&env, "worker-3");

    let prepared = plan(&env.backends, &request(Kind::Reboot, &["cp-1"])).await;
    assert_eq!(prepared.readiness(), Readiness::Ready);
    assert!(
        matches!(&prepared.warnings[..], [only] if only.starts_with("worker-1 will")),
        "{:?}",
        prepared.warnings
    );
    assert!(prepared.gaps.concat().contains("worker-3"));

    let reboot = request(Kind::Reboot, &["cp-1"]);
    let unattended = prepare(&env.backends, &Policy::default(), &reboot, &Caller::Unattended).await.unwrap();
    assert_eq!(unattended.warnings, prepared.warnings);

    let other = plan(&env.backends, &request(Kind::Reboot, &["cp-2"])).await;
    assert_eq!(other.warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn staged_image_is_a_change_that_is_not_checked() {
    let env = TestEnv::new("[[node]]\nname = 'worker-1'\nhost = { staged_image = true }\n");
    let prepared = plan(&env.backends, &request(Kind::Reboot, &["worker-1"])).await;
    let next_boot = prepared.next_boots.0.values().flatten().next().unwrap();
    assert_eq!(next_boot.changed, ["the OS image (an update is staged)"]);
    assert!(next_boot.unchecked.contains("the staged OS image"));
}
