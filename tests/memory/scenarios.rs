//! End-to-end runs against the in-memory simulated cluster, on a paused clock. Each file in `scenarios/` defines a
//! request, the faults to inject, the expected step outcomes and the expected final state.
//!
//! The real engine and backends are used. They connect to the simulator over HTTP, gRPC with TLS, and SSH.

mod checks;
mod clusters;
mod distributions;
mod power_cycle;
mod races;
mod roles;
mod unlabelled;

use crate::test_case::TestCase;
use crate::test_env;
use std::path::{Path, PathBuf};

fn scenario_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/memory/scenarios")
}

fn run_scenario(name: &str) {
    let path = scenario_dir().join(format!("{name}.toml"));
    let text = std::fs::read_to_string(&path).expect("the scenario file");
    let case: TestCase = toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(test_env::run_case(name, &case));
}

macro_rules! scenario_tests {
    ($($name:ident),* $(,)?) => {
        $(#[test] fn $name() { run_scenario(&stringify!($name).replace('_', "-")); })*
        const SCENARIOS: &[&str] = &[$(stringify!($name)),*];
    };
}

scenario_tests! {
    reboot_control_plane,
    reboot_worker,
    replace_lost_master,
    replace_lost_worker,
    replace_of_a_node_that_returns,
    replace_of_a_node_that_works,
    reboot_leader_step_by_step,
    reboot_leader_whose_api_server_flickers,
    reboot_outlives_the_api,
    reboot_without_a_backup,
    reboot_without_a_vote_to_spare,
    reboot_of_a_cordoned_node,
    reboot_that_never_returns,
    reboot_that_keeps_its_boot,
    reboot_of_a_flapping_node,
    reboot_of_a_node_that_flaps_for_a_while,
    reboot_beside_what_failed_before,
    reboot_beside_a_worker_that_goes,
    reboot_aborted_in_the_drain,
    reboot_interrupted,
    reboot_under_a_foreign_lock,
    reboot_beside_a_frozen_lock,
    reboot_adopts_a_frozen_lock,
    reboot_without_the_lock,
    reboot_forbidden_to_lock,
    reboot_held_by_a_service,
    unlock_what_was_left,
    reboot_uncordoned_before_the_drain,
    reboot_uncordoned_in_the_drain,
    reboot_uncordoned_after_the_drain,
    reboot_uncordoned_while_away,
    reboot_uncordoned_after_the_return,
    reboot_node_deleted_in_the_drain,
    reboot_node_deleted_after_the_drain,
    reboot_node_deleted_while_away,
    reboot_node_deleted_after_the_return,
    reboot_cordoned_before_us,
    reboot_note_changed,
    drain_of_two_workers,
    drain_blocked_by_a_budget,
    drain_refused,
    drain_tried_again,
    drain_uncordoned_by_somebody,
    drain_while_the_api_is_away,
    drain_table_bypass,
    drain_table_bypassed,
    drain_table_conflict,
    drain_table_crowded,
    drain_table_empty_selector,
    drain_table_forbidden,
    drain_table_full,
    drain_table_gone,
    drain_table_moved,
    drain_table_namespace_ends,
    drain_table_negative,
    drain_table_no_selector,
    drain_table_no_watch,
    drain_table_passed_by,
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
