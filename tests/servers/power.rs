//! Tests power control through BMCs: IPMI with a real `ipmitool` against Debian's `ipmi_sim`, and Redfish against a
//! mock TLS server. Passwords must never appear in errors.

mod ipmi;
pub mod redfish;

use crate::rows;
use pitstop::backend::error::Error;
use pitstop::backend::power::{Bmc, PasswordFrom, Protocol};
use pitstop::domain::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::ids::NodeName;
use pitstop::domain::plan::Kind;
use pitstop::domain::power::{NextBoot, PowerState};
use pitstop::domain::report::FailureKind;
use redfish::{Tells, Ways};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const PLANTED: &str = "PLANTED-secret-9";

fn node() -> NodeName {
    "cp-1".into()
}

fn permit(kind: Kind) -> Permit {
    rows::permit(kind, &["cp-1"])
}

fn file(dir: &Path, text: &str) -> PasswordFrom {
    let path = dir.join("password");
    std::fs::write(&path, format!("{text}\n")).expect("write");
    PasswordFrom::File(path)
}

/// Renders an error in every form in which it can be displayed or stored.
fn all_of(error: &Error) -> String {
    let report = serde_json::to_string(&error.report()).expect("plain data");
    format!("{error} {error:?} {report}")
}

#[tokio::test]
async fn ipmi_tells_and_changes_the_power() {
    let Some(sim) = ipmi::Simulator::start() else { return };
    let bmc = |password: PasswordFrom| Bmc {
        host: "127.0.0.1".to_owned(),
        port: Some(sim.port),
        user: "ipmiusr".to_owned(),
        password,
        protocol: Protocol::Ipmi { program: sim.program.clone(), interface: "lanplus".to_owned() },
    };
    let good = bmc(file(sim.dir.path(), ipmi::PASSWORD));
    assert_eq!(good.status(&node()).await.expect("status"), PowerState::Off);

    let denied =
        good.cycle(&node(), &permit(Kind::Reboot), None, async { Ok(()) }).await.expect_err("no permit");
    assert_eq!(denied.kind, FailureKind::Denied);
    let stopped = async { Err(Error::new(FailureKind::Cancelled, "stop", "", "by hand")) };
    let error = good.cycle(&node(), &permit(Kind::PowerCycle), None, stopped).await.expect_err("stopped");
    assert_eq!(error.kind, FailureKind::Cancelled);
    assert_eq!(good.status(&node()).await.expect("status"), PowerState::Off, "nothing was sent");

    let before =
        good.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect("switched on");
    assert_eq!(before, PowerState::Off);
    assert_eq!(good.status(&node()).await.expect("status"), PowerState::On);
    let before = good
        .off(&node(), &permit(Kind::PowerOff), Some(NextBoot::Pxe), async { Ok(()) })
        .await
        .expect("switched off");
    assert_eq!(before, PowerState::On);
    assert!(sim.next_boot().contains("pxe"), "{}", sim.next_boot());
    assert_eq!(good.status(&node()).await.expect("status"), PowerState::Off);
    good.off(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect_err("another's permit");
    good.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect("on again");

    // Read the password from a command's output.
    let command = PasswordFrom::Command(vec!["printf".into(), ipmi::PASSWORD.into()]);
    assert_eq!(bmc(command).status(&node()).await.expect("status"), PowerState::On);

    let wrong = bmc(file(sim.dir.path(), PLANTED)).status(&node()).await.expect_err("wrong");
    assert_eq!(wrong.kind, FailureKind::Unauthorized, "{wrong}");
    assert!(
        wrong.to_string().contains("does not accept the user name ipmiusr with this password"),
        "{wrong}"
    );
    assert!(!all_of(&wrong).contains(PLANTED));
}

#[tokio::test]
async fn redfish_tells_and_changes_the_power() {
    for session in [false, true] {
        let server = redfish::Server::start(COMMON).await;
        let bmc = |password: &str, fingerprint: Option<String>, ca: bool| Bmc {
            host: "localhost".to_owned(),
            port: Some(server.port),
            user: "ops".to_owned(),
            password: file(server.dir.path(), password),
            protocol: Protocol::Redfish {
                ca: ca.then(|| server.dir.path().join("ca.pem")),
                fingerprint,
                system: None,
                session,
            },
        };
        let good = bmc(redfish::PASSWORD, Some(server.fingerprint.clone()), false);
        assert_eq!(good.status(&node()).await.expect("status"), PowerState::On);
        let by_ca = bmc(redfish::PASSWORD, None, true);
        assert_eq!(by_ca.status(&node()).await.expect("by its authority"), PowerState::On);
        let before =
            good.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect("cycled");
        assert_eq!(before, PowerState::On);
        assert_eq!(server.resets(), ["PowerCycle"]);
        server.set("Off");
        good.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect("switched on");
        good.off(&node(), &permit(Kind::PowerOff), Some(NextBoot::Pxe), async { Ok(()) })
            .await
            .expect("switched off");
        assert_eq!(good.status(&node()).await.expect("status"), PowerState::Off);
        good.off(&node(), &permit(Kind::PowerOff), None, async { Ok(()) }).await.expect("is off already");
        assert_eq!(server.resets(), ["PowerCycle", "On", "boots from Pxe", "ForceOff"]);
        if session {
            assert_eq!(server.sessions(), 0, "every session was ended");
        }

        let wrong =
            bmc(PLANTED, Some(server.fingerprint.clone()), false).status(&node()).await.expect_err("wrong");
        assert_eq!(wrong.kind, FailureKind::Unauthorized, "{wrong}");
        assert!(
            wrong.to_string().contains("does not accept the user name ops with this password"),
            "{wrong}"
        );
        assert!(!all_of(&wrong).contains(PLANTED));

        // The password is not sent if the certificate does not match or no trust anchor is configured.
        let heard = server.requests();
        let other = bmc(PLANTED, Some("ab".repeat(32)), false).status(&node()).await.expect_err("another");
        assert_eq!(other.kind, FailureKind::Identity, "{other}");
        let none = bmc(PLANTED, None, false).status(&node()).await.expect_err("not configured");
        assert!(none.to_string().contains("neither ca nor fingerprint"), "{none}");
        assert_eq!(server.requests(), heard);
    }
}

/// The behavior of a typical Redfish BMC.
pub const COMMON: Ways = Ways {
    wants_slash: false,
    tells: Tells::InAction,
    kinds: &["On", "ForceOff", "ForceRestart", "PowerCycle"],
};

#[tokio::test]
async fn controllers_of_all_vendors_cycle_the_power() {
    let without: &[&str] = &["On", "ForceOff", "GracefulShutdown", "ForceRestart"];
    for (vendor, ways, resets) in [
        ("Dell", COMMON, &["PowerCycle"][..]),
        ("HPE", Ways { wants_slash: true, kinds: without, ..COMMON }, &["ForceOff", "On"]),
        ("Supermicro", Ways { tells: Tells::InActionInfo, ..COMMON }, &["PowerCycle"]),
        (
            "Supermicro, older",
            Ways { tells: Tells::InActionInfo, kinds: without, ..COMMON },
            &["ForceOff", "On"],
        ),
        (
            "one that does not say",
            Ways { tells: Tells::Nowhere, kinds: without, ..COMMON },
            &["ForceOff", "On"],
        ),
        ("one that cannot cut it", Ways { kinds: &["On", "ForceRestart"], ..COMMON }, &["ForceRestart"]),
    ] {
        for session in [false, true] {
            let server = redfish::Server::start(ways).await;
            let bmc = Bmc {
                host: "localhost".to_owned(),
                port: Some(server.port),
                user: "ops".to_owned(),
                password: file(server.dir.path(), redfish::PASSWORD),
                protocol: Protocol::Redfish {
                    ca: None,
                    fingerprint: Some(server.fingerprint.clone()),
                    system: None,
                    session,
                },
            };
            bmc.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect(vendor);
            assert_eq!(server.resets(), resets, "{vendor}");
            assert_eq!(bmc.status(&node()).await.expect(vendor), PowerState::On);
            assert_eq!(server.sessions(), 0, "{vendor}: every session was ended");
        }
    }
}

/// Returns a BMC whose `ipmitool` is replaced by `script`.
fn answering(dir: &Path, script: &str) -> Bmc {
    let program = dir.join("ipmitool");
    std::fs::write(&program, format!("#!/bin/sh\ncd {}\n{script}\n", dir.display())).expect("write");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("mode");
    Bmc {
        host: "127.0.0.1".to_owned(),
        port: None,
        user: "ops".to_owned(),
        password: file(dir, PLANTED),
        protocol: Protocol::Ipmi { program, interface: "lanplus".to_owned() },
    }
}

#[tokio::test]
async fn an_account_of_an_operator_is_enough_for_ipmi() {
    let dir = tempfile::tempdir().expect("dir");
    let refuses = "echo 'RAKP 2 message indicates an error : unauthorized role requested' >&2; exit 1";
    for level in ["OPERATOR", "ADMINISTRATOR"] {
        let script =
            format!("case \"$*\" in *'-L {level}'*) echo 'Chassis Power is on' ;; *) {refuses} ;; esac");
        assert_eq!(answering(dir.path(), &script).status(&node()).await.expect(level), PowerState::On);
    }
    let lower = answering(dir.path(), refuses).status(&node()).await.expect_err("neither");
    assert_eq!(lower.kind, FailureKind::Forbidden, "{lower}");
    assert!(lower.to_string().contains("the privilege level OPERATOR"), "{lower}");
    assert!(!all_of(&lower).contains(PLANTED));
}

#[tokio::test]
async fn a_controller_without_a_cycle_switches_off_and_on() {
    let dir = tempfile::tempdir().expect("dir");
    let script = "noise='Invalid completion code received: Invalid command'; echo \"$noise\" >&2\n\
        for verb; do :; done; [ \"$verb\" = status ] || echo \"$verb\" >> asked\ncase $verb in\n\
        status) echo \"Chassis Power is $(cat power)\" ;;\n\
        cycle) echo 'Set Chassis Power Control to Cycle failed: Invalid data field in request' >&2; exit 1 ;;\n\
        *) echo $verb > power ;;\nesac";
    std::fs::write(dir.path().join("power"), "on").expect("write");
    let bmc = answering(dir.path(), script);
    bmc.cycle(&node(), &permit(Kind::PowerCycle), None, async { Ok(()) }).await.expect("cycled");
    let asked = std::fs::read_to_string(dir.path().join("asked")).expect("asked");
    assert_eq!(asked, "cycle\noff\non\n");
    assert_eq!(bmc.status(&node()).await.expect("status"), PowerState::On);
}

#[test]
fn cutting_the_power_of_a_working_control_plane_is_weighed_like_its_reboot() {
    let request = |nodes: &[&str]| Request {
        drain: pitstop::domain::config::DrainOptions::default(),
        lock: pitstop::domain::lock::LockChoice::default(),
        ..Request::new(Kind::PowerCycle, nodes.iter().map(|node| NodeName::from(*node)).collect())
    };
    let world = GuardInput::default();
    let policy = pitstop::domain::config::Policy::default();
    let refused =
        grant(&policy, &request(&["cp-1"]), world, Confirmation::Key).expect_err("a key is not enough");
    assert_eq!(refused.hint.as_deref(), Some("type cp-1"));
    grant(&policy, &request(&["cp-1"]), world, Confirmation::Typed("cp-1".into())).expect("typed");
    grant(&policy, &request(&["cp-1", "cp-2"]), world, Confirmation::Typed("cp-1".into()))
        .expect_err("two at a time");
}
