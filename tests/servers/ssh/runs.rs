//! Tests complete reboots on the simulated cluster in real time, with one node behind a real SSH server.
//! Covers a reboot that drops the connection, a host that keeps its boot ID and a host that never returns.

use super::machine::{RebootBehavior, SshHost};
use crate::outcomes::{describe_step, describe_steps, run_to_completion};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunState, RunView};
use pitstop::engine::Timing;
use pitstop::engine::journal::{self, Record};
use pitstop::sim::machine::{Machine, RebootOutcome};
use pitstop::sim::pace::Pace;
use pitstop::sim::store::resources::{LEASES, NODES};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{User, require};
use serde_json::json;
use std::time::Duration;

const NODE: &str = "worker-1";
const SINGLE_REBOOT_REQUEST: [&str; 1] = ["sudo -n /usr/bin/systemctl reboot"];
const SMALL_CLUSTER: &str = "[size]\ncontrol_planes = 3\nworkers = 2\n";

/// A simulated cluster and the SSH host of its node `worker-1`.
struct Fixture {
    env: TestEnv,
    machine: Machine,
    host: SshHost,
}

impl Fixture {
    fn new(outcome: RebootOutcome, behavior: RebootBehavior) -> Self {
        let mut env = TestEnv::with_pace(SMALL_CLUSTER, None, Pace::new(20.0));
        // Use the short timeout only for events that never happen.
        let short = Duration::from_secs(5);
        let long = Duration::from_mins(2);
        let machine = env.sim.machine(NODE).expect("a machine").clone();
        machine.set_reboot_outcome(outcome);

        let host = SshHost::start(&machine, behavior);
        env.backends.hosts = Some(host.hosts.clone());
        env.backends.settings.timing = Timing {
            settle: Duration::from_millis(100),
            verify_interval: Duration::from_millis(300),
            etcd_sample_interval: Duration::from_millis(100),
            poll: Duration::from_millis(50),
            // This timeout is tripled if the host shows no sign of shutting down.
            shutdown_timeout: if outcome == RebootOutcome::Ignored { short / 3 } else { long },
            boot_timeout: if outcome == RebootOutcome::Normal { long } else { short },
            ..Timing::default()
        };
        Self { env, machine, host }
    }

    async fn run_reboot(&self) -> RunView {
        let backends = &self.env.backends;
        let run = User::new(backends).begin(&reboot_request()).await.run;
        run_to_completion(run).await
    }

    async fn resume_run(&self) -> RunView {
        let record = self.journal_record().await;
        let run = User::new(&self.env.backends).resume(&record).await.map(|driver| driver.run);
        run_to_completion(run.expect("resumed")).await
    }

    /// Returns the journal once the run's task has released it.
    async fn journal_record(&self) -> Record {
        loop {
            let record = journal::find(&self.env.backends.settings.state_dir, None).expect("a journal");
            if !record.is_alive {
                return record;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn is_cordoned(&self) -> bool {
        let node = self.env.sim.store().get(&NODES, "", NODE).expect("the node");
        node["spec"]["unschedulable"] == json!(true)
    }

    /// Returns the maintenance Lease as JSON, or an empty string if it has no holder.
    fn held_lease(&self) -> String {
        let lease = self.env.sim.store().get(&LEASES, "kube-system", "pitstop");
        lease
            .filter(|lease| lease["spec"]["holderIdentity"].is_string())
            .map_or_else(String::new, |lease| lease.to_string())
    }
}

fn reboot_request() -> Request {
    Request::new(Kind::Reboot, vec![NODE.into()])
}

fn assert_step_contains(view: &RunView, kind: StepKind, expected: &str) {
    let actual = describe_step(view, kind);
    assert!(actual.contains(expected), "{kind:?}: {actual:?}, not {expected:?}\n{}", describe_steps(view));
}

#[tokio::test(flavor = "multi_thread")]
async fn reboot_is_requested_once_and_verified_by_boot_id() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    for (behavior, expected) in [
        (RebootBehavior::Disconnects, "closed the connection after the request"),
        (RebootBehavior::Exits, "accepted the reboot request"),
    ] {
        let fixture = Fixture::new(RebootOutcome::Normal, behavior);
        let before = fixture.machine.boot_id();
        let view = fixture.run_reboot().await;
        assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
        assert_step_contains(
            &view,
            StepKind::Reboot,
            &format!("done: {NODE} {expected} (boot ID {})", &before[..8]),
        );
        assert_step_contains(
            &view,
            StepKind::Back,
            &format!("with boot ID {} (was {})", &fixture.machine.boot_id()[..8], &before[..8]),
        );
        assert_eq!(fixture.host.reboot_requests(), SINGLE_REBOOT_REQUEST);
        assert_eq!(
            (fixture.machine.reboots(), fixture.is_cordoned(), fixture.held_lease().as_str()),
            (1, false, "")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_boot_id_fails_run_without_second_request() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let cases = [
        (RebootOutcome::KeepsBootId, StepKind::Back, "has not rebooted yet"),
        (RebootOutcome::Ignored, StepKind::Down, "has not rebooted yet"),
    ];

    for (outcome, step, expected) in cases {
        let fixture = Fixture::new(outcome, RebootBehavior::Exits);
        let view = fixture.run_reboot().await;
        assert_eq!(view.state, RunState::Failed, "{outcome:?}: {}", describe_steps(&view));
        assert_step_contains(&view, step, expected);
        assert_eq!(fixture.host.reboot_requests(), SINGLE_REBOOT_REQUEST, "{outcome:?}");
        assert!(
            fixture.is_cordoned() && fixture.held_lease().contains("failed at"),
            "{outcome:?}: {}",
            fixture.held_lease()
        );

        // Resuming the run does not request another reboot either.
        let view = fixture.resume_run().await;
        assert_eq!(view.state, RunState::Failed, "{outcome:?}: {}", describe_steps(&view));
        assert_step_contains(&view, step, expected);
        assert_eq!(fixture.host.reboot_requests(), SINGLE_REBOOT_REQUEST, "{outcome:?}");
        assert!(fixture.is_cordoned() && fixture.machine.reboots() == 0, "{outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_host_stays_cordoned_and_run_resumes_when_it_returns() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let mut fixture = Fixture::new(RebootOutcome::NeverReturns, RebootBehavior::Disconnects);
    let view = fixture.run_reboot().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_steps(&view));
    assert_step_contains(&view, StepKind::Down, "done");
    assert_step_contains(&view, StepKind::Back, "did not report a new boot ID within");
    assert!(fixture.is_cordoned() && fixture.held_lease().contains("failed at"), "{}", fixture.held_lease());
    assert_eq!(fixture.host.reboot_requests(), SINGLE_REBOOT_REQUEST);

    fixture.env.backends.settings.timing.boot_timeout = Duration::from_mins(2);
    fixture.machine.power_on();
    let view = fixture.resume_run().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    assert_eq!(fixture.host.reboot_requests(), SINGLE_REBOOT_REQUEST);
    assert_eq!(
        (fixture.machine.reboots(), fixture.is_cordoned(), fixture.held_lease().as_str()),
        (1, false, "")
    );
}
