//! End-to-end runs against the in-memory simulated cluster, on a paused clock. Each file in `scenarios/`
//! defines a request, the faults to inject, the expected step outcomes and the expected final state.
//!
//! The real engine and backends are used. They connect to the simulator over HTTP, gRPC with TLS, and SSH.

mod checks;
mod clusters;
mod distributions;
mod power_cycle;
mod races;
mod roles;
mod unlabelled;

use pitstop::backend::host::Via;
use pitstop_testkit::test_case::TestCase;
use std::path::{Path, PathBuf};

fn scenario_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/memory/scenarios")
}

fn run_scenario(name: &str, via: Via) {
    let path = scenario_dir().join(format!("{name}.toml"));
    let text = std::fs::read_to_string(&path).expect("the scenario file");
    let case: TestCase = toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let env = match via {
            Via::Ssh => pitstop_testkit::env::TestEnv::for_case(&case),
            Via::Pod => pitstop_testkit::env::TestEnv::for_case(&case).via_pod(),
        };
        pitstop_testkit::scenario::run_case_in(env, name, &case).await;
    });
}

macro_rules! scenario_tests {
    ($($name:ident),* $(,)?) => {
        $(#[test] fn $name() { run_scenario(&stringify!($name).replace('_', "-"), Via::Ssh); })*
        const SCENARIOS: &[&str] = &[$(stringify!($name)),*];
    };
}

/// The scenarios that also run through host pods, with the same expectations.
mod via_pod {
    macro_rules! tests {
        ($($name:ident),* $(,)?) => {
            $(#[test] fn $name() { super::run_scenario(&stringify!($name).replace('_', "-"), super::Via::Pod); })*
        };
    }

    tests! {
        reboot_control_plane,
        reboot_worker,
        reboot_leader_step_by_step,
        reboot_leader_with_flapping_api_server,
        reboot_during_api_outage,
        reboot_without_a_backup,
        reboot_of_a_cordoned_node,
        reboot_host_stays_down,
        reboot_with_unchanged_boot_id,
        reboot_with_preexisting_failure,
        reboot_with_lock_held_by_another_user,
        reboot_uncordoned_after_drain,
        snapshot,
    }
}

scenario_tests! {
    reboot_control_plane,
    reboot_worker,
    replace_lost_control_plane,
    replace_lost_worker,
    replace_of_a_recovered_node,
    replace_of_a_healthy_node,
    reboot_leader_step_by_step,
    reboot_leader_with_flapping_api_server,
    reboot_during_api_outage,
    reboot_without_a_backup,
    reboot_that_would_lose_quorum,
    reboot_of_a_cordoned_node,
    reboot_host_stays_down,
    reboot_with_unchanged_boot_id,
    reboot_of_a_flapping_node,
    reboot_of_a_temporarily_flapping_node,
    reboot_with_preexisting_failure,
    reboot_while_another_worker_fails,
    reboot_aborted_during_drain,
    reboot_interrupted,
    reboot_with_lock_held_by_another_user,
    reboot_with_stale_lock,
    reboot_takes_over_stale_lock,
    reboot_without_the_lock,
    reboot_forbidden_to_lock,
    reboot_delayed_by_service,
    unlock_stale_lock,
    reboot_uncordoned_before_drain,
    reboot_uncordoned_during_drain,
    reboot_uncordoned_after_drain,
    reboot_uncordoned_while_down,
    reboot_uncordoned_after_boot,
    reboot_node_deleted_during_drain,
    reboot_node_deleted_after_drain,
    reboot_node_deleted_while_down,
    reboot_node_deleted_after_boot,
    reboot_cordoned_after_preflight,
    reboot_cordon_annotation_changed,
    drain_of_two_workers,
    drain_blocked_by_a_budget,
    drain_refused,
    drain_retried,
    drain_uncordoned_by_another_user,
    drain_during_api_outage,
    drain_table_bypass,
    drain_table_bypassed,
    drain_table_conflict,
    drain_table_too_many_pending_evictions,
    drain_table_empty_selector,
    drain_table_forbidden,
    drain_table_pdb_exhausted,
    drain_table_gone,
    drain_table_moved,
    drain_table_namespace_terminating,
    drain_table_negative,
    drain_table_no_selector,
    drain_table_no_watch,
    drain_table_unevictable_pod,
    drain_table_replaced,
    drain_table_stale,
    drain_table_throttled,
    drain_table_two_budgets,
    drain_table_unready_always,
    drain_table_unready_met,
    drain_table_unready_unmet,
    drain_table_waves,
    drain_table_webhook_always,
    drain_table_webhook,
    drain_three_together,
    drain_together_one_refused_and_uncordoned,
    drain_together_one_uncordoned,
    cordon_and_note,
    uncordon,
    snapshot,
}

#[test]
fn every_scenario_file_has_a_test() {
    let mut files: Vec<String> = std::fs::read_dir(scenario_dir())
        .expect("the directory")
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
        .filter_map(|path| Some(path.file_stem()?.to_str()?.replace('-', "_")))
        .collect();
    files.sort();
    let mut tested: Vec<&str> = SCENARIOS.to_vec();
    tested.sort_unstable();
    assert_eq!(files, tested);
}
