//! Tests power control through BMCs: IPMI with a real `ipmitool` against Debian's `ipmi_sim`, and Redfish
//! against a mock TLS server. Passwords must never appear in errors.

mod ipmi;
pub mod redfish;

use pitstop::backend::Clearance;
use pitstop::backend::error::Error;
use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol, RedfishOptions};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::host::power::{NextBoot, PowerState};
use pitstop::domain::run::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::rows;
use redfish::{Quirks, ResetTypeListing};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const CANARY_PASSWORD: &str = "PLANTED-secret-9";

fn node_name() -> NodeName {
    "cp-1".into()
}

fn permit(kind: Kind) -> Permit {
    rows::permit(kind, &["cp-1"])
}

fn cleared() -> impl Future<Output = Result<Clearance, Error>> {
    std::future::ready(Ok(Clearance::issue(node_name())))
}

fn password_file(dir: &Path, text: &str) -> PasswordSource {
    let path = dir.join("password");
    std::fs::write(&path, format!("{text}\n")).expect("write");
    PasswordSource::File(path)
}

/// Renders an error in every form in which it can be displayed or stored.
fn render_error(error: &Error) -> String {
    let failure = serde_json::to_string(&error.to_failure()).expect("plain data");
    format!("{error} {error:?} {failure}")
}

#[tokio::test]
async fn ipmi_reads_and_changes_power_state() {
    let Some(sim) = ipmi::Simulator::start() else { return };
    let bmc = |password: PasswordSource| Bmc {
        host: "127.0.0.1".to_owned(),
        port: Some(sim.port),
        user: "ipmiusr".to_owned(),
        password,
        protocol: Protocol::Ipmi(IpmiOptions {
            program: sim.program.clone(),
            interface: "lanplus".to_owned(),
            legacy_boot: false,
        }),
    };
    let valid = bmc(password_file(sim.dir.path(), ipmi::PASSWORD));
    assert_eq!(valid.fetch_power_state(&node_name()).await.expect("status"), PowerState::Off);

    let denied =
        valid.power_cycle(&node_name(), &permit(Kind::Reboot), None, cleared()).await.expect_err("no permit");
    assert_eq!(denied.kind, FailureKind::Denied);
    let stopped = async { Err(Error::new(FailureKind::Cancelled, "stop", "", "by hand")) };
    let error =
        valid.power_cycle(&node_name(), &permit(Kind::PowerCycle), None, stopped).await.expect_err("stopped");
    assert_eq!(error.kind, FailureKind::Cancelled);
    assert_eq!(
        valid.fetch_power_state(&node_name()).await.expect("status"),
        PowerState::Off,
        "nothing was sent"
    );

    let before = valid
        .power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared())
        .await
        .expect("switched on");
    assert_eq!(before, PowerState::Off);
    assert_eq!(valid.fetch_power_state(&node_name()).await.expect("status"), PowerState::On);

    let before = valid
        .power_off(&node_name(), &permit(Kind::PowerOff), Some(NextBoot::Pxe), cleared())
        .await
        .expect("switched off");
    assert_eq!(before, PowerState::On);
    assert!(sim.next_boot().contains("pxe"), "{}", sim.next_boot());
    assert_eq!(valid.fetch_power_state(&node_name()).await.expect("status"), PowerState::Off);

    valid
        .power_off(&node_name(), &permit(Kind::PowerCycle), None, cleared())
        .await
        .expect_err("another's permit");
    valid.power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared()).await.expect("on again");

    // Read the password from a command's output.
    let command = PasswordSource::Command(vec!["printf".into(), ipmi::PASSWORD.into()]);
    assert_eq!(bmc(command).fetch_power_state(&node_name()).await.expect("status"), PowerState::On);

    let wrong = bmc(password_file(sim.dir.path(), CANARY_PASSWORD))
        .fetch_power_state(&node_name())
        .await
        .expect_err("wrong");
    assert_eq!(wrong.kind, FailureKind::Unauthorized, "{wrong}");
    assert!(wrong.to_string().contains("invalid credentials for user ipmiusr"), "{wrong}");
    assert!(!render_error(&wrong).contains(CANARY_PASSWORD));
}

#[tokio::test]
async fn redfish_reads_and_changes_power_state() {
    for session in [false, true] {
        let server = redfish::Server::start(TYPICAL_VENDOR).await;
        let bmc = |password: &str, fingerprint: Option<String>, ca: bool| Bmc {
            host: "localhost".to_owned(),
            port: Some(server.port),
            user: "ops".to_owned(),
            password: password_file(server.dir.path(), password),
            protocol: Protocol::Redfish(RedfishOptions {
                ca: ca.then(|| server.dir.path().join("ca.pem")),
                fingerprint,
                system: None,
                session,
            }),
        };

        let valid = bmc(redfish::PASSWORD, Some(server.fingerprint.clone()), false);
        assert_eq!(valid.fetch_power_state(&node_name()).await.expect("status"), PowerState::On);
        let by_ca = bmc(redfish::PASSWORD, None, true);
        assert_eq!(by_ca.fetch_power_state(&node_name()).await.expect("by its authority"), PowerState::On);

        let before = valid
            .power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared())
            .await
            .expect("cycled");
        assert_eq!(before, PowerState::On);
        assert_eq!(server.resets(), ["PowerCycle"]);

        server.set_power("Off");
        valid
            .power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared())
            .await
            .expect("switched on");
        valid
            .power_off(&node_name(), &permit(Kind::PowerOff), Some(NextBoot::Pxe), cleared())
            .await
            .expect("switched off");
        assert_eq!(valid.fetch_power_state(&node_name()).await.expect("status"), PowerState::Off);

        valid
            .power_off(&node_name(), &permit(Kind::PowerOff), None, cleared())
            .await
            .expect("is off already");
        assert_eq!(server.resets(), ["PowerCycle", "On", "boots from Pxe", "ForceOff"]);

        if session {
            assert_eq!(server.sessions(), 0, "every session was ended");
        }

        let wrong = bmc(CANARY_PASSWORD, Some(server.fingerprint.clone()), false)
            .fetch_power_state(&node_name())
            .await
            .expect_err("wrong");
        assert_eq!(wrong.kind, FailureKind::Unauthorized, "{wrong}");
        assert!(wrong.to_string().contains("invalid credentials for user ops"), "{wrong}");
        assert!(!render_error(&wrong).contains(CANARY_PASSWORD));

        // The password is not sent if the certificate does not match or no trust anchor is configured.
        let requests_before = server.requests();
        let other = bmc(CANARY_PASSWORD, Some("ab".repeat(32)), false)
            .fetch_power_state(&node_name())
            .await
            .expect_err("another");
        assert_eq!(other.kind, FailureKind::Identity, "{other}");
        let none = bmc(CANARY_PASSWORD, None, false)
            .fetch_power_state(&node_name())
            .await
            .expect_err("not configured");
        assert!(none.to_string().contains("without ca or fingerprint"), "{none}");
        assert_eq!(server.requests(), requests_before);
    }
}

/// The behavior of a typical Redfish BMC.
pub const TYPICAL_VENDOR: Quirks = Quirks {
    requires_trailing_slash: false,
    advertised: ResetTypeListing::InAction,
    reset_types: &["On", "ForceOff", "ForceRestart", "PowerCycle"],
    etag: redfish::Etag::Nowhere,
    fault: None,
};

#[tokio::test]
async fn power_cycles_across_vendor_quirks() {
    let without_cycle: &[&str] = &["On", "ForceOff", "GracefulShutdown", "ForceRestart"];
    for (vendor, quirks, resets) in [
        ("Dell", TYPICAL_VENDOR, &["PowerCycle"][..]),
        (
            "HPE",
            Quirks { requires_trailing_slash: true, reset_types: without_cycle, ..TYPICAL_VENDOR },
            &["ForceOff", "On"],
        ),
        (
            "Supermicro",
            Quirks { advertised: ResetTypeListing::InActionInfo, ..TYPICAL_VENDOR },
            &["PowerCycle"],
        ),
        (
            "Supermicro, older",
            Quirks {
                advertised: ResetTypeListing::InActionInfo,
                reset_types: without_cycle,
                ..TYPICAL_VENDOR
            },
            &["ForceOff", "On"],
        ),
        (
            "one that does not say",
            Quirks { advertised: ResetTypeListing::Nowhere, reset_types: without_cycle, ..TYPICAL_VENDOR },
            &["ForceOff", "On"],
        ),
        (
            "one that cannot cut it",
            Quirks { reset_types: &["On", "ForceRestart"], ..TYPICAL_VENDOR },
            &["ForceRestart"],
        ),
    ] {
        for session in [false, true] {
            let server = redfish::Server::start(quirks).await;
            let bmc = Bmc {
                host: "localhost".to_owned(),
                port: Some(server.port),
                user: "ops".to_owned(),
                password: password_file(server.dir.path(), redfish::PASSWORD),
                protocol: Protocol::Redfish(RedfishOptions {
                    ca: None,
                    fingerprint: Some(server.fingerprint.clone()),
                    system: None,
                    session,
                }),
            };

            bmc.power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared()).await.expect(vendor);
            assert_eq!(server.resets(), resets, "{vendor}");
            assert_eq!(bmc.fetch_power_state(&node_name()).await.expect(vendor), PowerState::On);
            assert_eq!(server.sessions(), 0, "{vendor}: every session was ended");
        }
    }
}

#[tokio::test]
async fn redfish_sets_the_boot_device_with_and_without_a_precondition() {
    use redfish::Etag;

    for etag in [Etag::Nowhere, Etag::InHeader, Etag::InBody, Etag::Rejected] {
        let server = redfish::Server::start(Quirks { etag, ..TYPICAL_VENDOR }).await;
        let fingerprint = Some(server.fingerprint.clone());
        let bmc = Bmc {
            host: "localhost".to_owned(),
            port: Some(server.port),
            user: "ops".to_owned(),
            password: password_file(server.dir.path(), redfish::PASSWORD),
            protocol: Protocol::Redfish(RedfishOptions {
                ca: None,
                fingerprint,
                system: None,
                session: false,
            }),
        };

        let result =
            bmc.power_cycle(&node_name(), &permit(Kind::PowerCycle), Some(NextBoot::Pxe), cleared()).await;
        assert_eq!(server.resets(), ["boots from Pxe", "PowerCycle"], "{etag:?}: {result:?}");
    }
}

/// Returns a BMC whose `ipmitool` is replaced by `script`.
fn scripted_bmc(dir: &Path, script: &str) -> Bmc {
    let program = dir.join("ipmitool");
    std::fs::write(&program, format!("#!/bin/sh\ncd {}\n{script}\n", dir.display())).expect("write");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("mode");
    Bmc {
        host: "127.0.0.1".to_owned(),
        port: None,
        user: "ops".to_owned(),
        password: password_file(dir, CANARY_PASSWORD),
        protocol: Protocol::Ipmi(IpmiOptions {
            program,
            interface: "lanplus".to_owned(),
            legacy_boot: false,
        }),
    }
}

#[tokio::test]
async fn ipmi_works_with_operator_privilege() {
    let dir = tempfile::tempdir().expect("dir");
    let reject = "echo 'RAKP 2 message indicates an error : unauthorized role requested' >&2; exit 1";
    for level in ["OPERATOR", "ADMINISTRATOR"] {
        let script =
            format!("case \"$*\" in *'-L {level}'*) echo 'Chassis Power is on' ;; *) {reject} ;; esac");
        assert_eq!(
            scripted_bmc(dir.path(), &script).fetch_power_state(&node_name()).await.expect(level),
            PowerState::On
        );
    }

    let error = scripted_bmc(dir.path(), reject).fetch_power_state(&node_name()).await.expect_err("neither");
    assert_eq!(error.kind, FailureKind::Forbidden, "{error}");
    assert!(error.to_string().contains("the OPERATOR privilege level"), "{error}");
    assert!(!render_error(&error).contains(CANARY_PASSWORD));
}

#[tokio::test]
async fn ipmi_requests_a_uefi_boot_unless_the_machine_has_none() {
    for (is_legacy, expected) in [(false, "pxe options=efiboot\n"), (true, "pxe\n")] {
        let dir = tempfile::tempdir().expect("dir");
        let script = "all=$*; case $all in *bootdev*) echo \"${all#*bootdev }\" > boot ;; esac\n\
            echo 'Chassis Power is off'";
        let mut bmc = scripted_bmc(dir.path(), script);
        let Protocol::Ipmi(IpmiOptions { legacy_boot, .. }) = &mut bmc.protocol else { unreachable!() };
        *legacy_boot = is_legacy;

        bmc.power_off(&node_name(), &permit(Kind::PowerOff), Some(NextBoot::Pxe), cleared())
            .await
            .expect("off");
        assert_eq!(std::fs::read_to_string(dir.path().join("boot")).expect("a request"), expected);
    }
}

#[tokio::test]
async fn falls_back_to_off_and_on_if_cycle_is_unsupported() {
    let dir = tempfile::tempdir().expect("dir");
    let script = "noise='Invalid completion code received: Invalid command'; echo \"$noise\" >&2\n\
        for verb; do :; done; [ \"$verb\" = status ] || echo \"$verb\" >> asked\ncase $verb in\n\
        status) echo \"Chassis Power is $(cat power)\" ;;\n\
        cycle) echo 'Set Chassis Power Control to Cycle failed: Invalid data field in request' >&2; exit 1 ;;\n\
        *) echo $verb > power ;;\nesac";
    std::fs::write(dir.path().join("power"), "on").expect("write");
    let bmc = scripted_bmc(dir.path(), script);
    bmc.power_cycle(&node_name(), &permit(Kind::PowerCycle), None, cleared()).await.expect("cycled");
    let commands = std::fs::read_to_string(dir.path().join("asked")).expect("the log");
    assert_eq!(commands, "cycle\noff\non\n");
    assert_eq!(bmc.fetch_power_state(&node_name()).await.expect("status"), PowerState::On);
}

#[test]
fn power_cycle_requires_typed_name_and_single_node() {
    let request = |nodes: &[&str]| Request {
        drain: pitstop::domain::forecast::options::DrainOptions::default(),
        lock: pitstop::domain::cluster::lock::LockChoice::default(),
        ..Request::new(Kind::PowerCycle, nodes.iter().map(|node| NodeName::from(*node)).collect())
    };
    let guard_input = GuardInput::default();
    let policy = pitstop::domain::run::config::Policy::default();
    let refused =
        grant(&policy, &request(&["cp-1"]), guard_input, Confirmation::Key).expect_err("a key is not enough");
    assert_eq!(refused.hint.as_deref(), Some("type cp-1"));
    grant(&policy, &request(&["cp-1"]), guard_input, Confirmation::Typed("cp-1".into())).expect("typed");
    grant(&policy, &request(&["cp-1", "cp-2"]), guard_input, Confirmation::Typed("cp-1".into()))
        .expect_err("two at a time");
}

#[tokio::test]
async fn faulty_bmc_gets_no_reset() {
    let reset = "Systems/one/Actions/ComputerSystem.Reset";
    let cases = [
        ("SessionService/Sessions", 201, "{}", FailureKind::Unexpected),
        ("Systems", 308, "", FailureKind::Unexpected),
        ("Systems", 200, r#"{"Members": []}"#, FailureKind::Unexpected),
        ("Systems", 200, r#"{"Members": [{}, {}]}"#, FailureKind::Local),
        ("Systems", 200, r#"{"Members": [{"@odata.id": "//elsewhere/redfish/"}]}"#, FailureKind::Unexpected),
        (
            "Systems/one",
            200,
            r##"{"PowerState": "On", "Actions": {"#ComputerSystem.Reset": {"ResetType@Redfish.AllowableValues": ["Nmi"]}}}"##,
            FailureKind::Refused,
        ),
        (reset, 403, "{}", FailureKind::Forbidden),
    ];
    for (path, status, body, expected) in cases {
        let server =
            redfish::Server::start(Quirks { fault: Some((path, status, body)), ..TYPICAL_VENDOR }).await;
        let fingerprint = Some(server.fingerprint.clone());
        let bmc = Bmc {
            host: "localhost".to_owned(),
            port: Some(server.port),
            user: "ops".to_owned(),
            password: password_file(server.dir.path(), redfish::PASSWORD),
            protocol: Protocol::Redfish(RedfishOptions {
                ca: None,
                fingerprint,
                system: None,
                session: true,
            }),
        };
        let result = bmc.power_off(&node_name(), &permit(Kind::PowerOff), None, cleared()).await;
        assert_eq!(
            (result.err().map(|error| error.kind), server.resets().len()),
            (Some(expected), 0),
            "{path} {body}"
        );
    }
}
