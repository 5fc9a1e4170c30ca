//! A run is refused before the lock if sudo or the local setup would make a later step fail.

use super::{assert_refused, plan, request, roll};
use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::roll::RollAction;
use pitstop::engine::Backends;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::service::CommandSpec;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const NARROW_SUDO: &str = "[[node]]\nname = 'worker-2'\nhost = { sudo = 'reboot-only' }\n";

fn with_patch(env: &TestEnv, command: &str) -> Backends {
    let mut backends = env.backends.clone();
    let argv = command.split(' ').map(str::to_owned).collect();
    backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(1) });
    backends
}

#[tokio::test(start_paused = true)]
async fn patch_command_that_sudo_denies_is_refused() {
    let env = TestEnv::new(NARROW_SUDO);
    let backends = with_patch(&env, "sudo -n apt-get -y upgrade");
    for request in [request(Kind::Reboot, &["worker-2"]), roll(RollAction::Reboot, &["worker-1", "worker-2"])]
    {
        assert_refused(&backends, &request, "sudo does not allow the patch command").await;
    }
    for request in [request(Kind::Reboot, &["worker-1"]), roll(RollAction::DrainOnly, &["worker-2"])] {
        assert_eq!(plan(&backends, &request).await.readiness(), Readiness::Ready);
    }
}

#[tokio::test(start_paused = true)]
async fn patch_command_that_sudo_may_allow_is_not_refused() {
    let env = TestEnv::new(NARROW_SUDO);
    for (command, is_unchecked) in [
        ("sudo -n /usr/bin/systemctl reboot", false),
        ("uname -r", false),
        ("sudo -n -u deploy update", true),
    ] {
        let prepared = plan(&with_patch(&env, command), &request(Kind::Reboot, &["worker-2"])).await;
        assert_eq!(prepared.readiness(), Readiness::Ready, "{command}");
        assert_eq!(
            prepared.warnings.iter().any(|text| text.starts_with("could not verify that sudo")),
            is_unchecked,
            "{command}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn power_cycle_needs_its_password_file_and_ipmitool() {
    let mut env = TestEnv::new("");
    let password = env.dir.path().join("password");
    let bmc = Bmc {
        host: "bmc.test".into(),
        port: None,
        user: "ops".into(),
        password: PasswordSource::File(password.clone()),
        protocol: Protocol::Ipmi(IpmiOptions {
            program: "no-such-ipmitool".into(),
            interface: "lanplus".into(),
            legacy_boot: false,
        }),
    };
    env.backends.settings.service.bmc.insert("worker-1".into(), bmc);

    let request = request(Kind::PowerCycle, &["worker-1"]);
    assert_refused(&env.backends, &request, "password").await;
    std::fs::write(password, "secret\n").unwrap();
    assert_refused(&env.backends, &request, "no-such-ipmitool").await;
}

#[tokio::test(start_paused = true)]
async fn move_to_the_same_context_is_refused() {
    let env = TestEnv::new("");
    let request = Request { to: Some("sim".into()), ..request(Kind::Move, &[]) };
    assert_refused(&env.backends, &request, "to itself").await;
}
