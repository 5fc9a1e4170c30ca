//! Two clusters share a state directory, a context name, their node names and their etcd cluster ID.

use super::{Ended, SMALL, Site, WORKER};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Starts a cluster whose snapshots go to the default directory.
fn site() -> Site {
    let site = Site::new(SMALL);
    let lines: Vec<&str> = site.original.lines().filter(|line| !line.starts_with("dir = ")).collect();
    site.replace_config(&lines.join("\n"));
    site
}

fn state_of(site: &Site) -> PathBuf {
    site.served.home().join("state")
}

fn run_in(site: &Site, state: &Path, args: &str) -> Ended {
    Ended::of(site.command(args).env("XDG_STATE_HOME", state))
}

/// Returns the snapshot that `plan restore` selects.
fn restored(site: &Site, state: &Path) -> Option<Value> {
    let ended = run_in(site, state, "plan restore -o json");
    (ended.code == 0).then(|| ended.json()["snapshot"]["path"].clone())
}

#[test]
fn restore_selects_only_a_snapshot_of_its_own_cluster() {
    let mut prod = site();
    let staging = site();
    let state = state_of(&prod);

    assert_eq!(run_in(&staging, &state, "snapshot").code, 0);
    assert_eq!(restored(&prod, &state), None);

    assert_eq!(prod.run("snapshot").code, 0);
    let own = restored(&prod, &state).expect("a snapshot");
    staging.replace_config(&staging.read("config.toml").replace(".snapshot]", ".snapshot]\nkeep = 1"));
    assert_eq!(run_in(&staging, &state, "snapshot").code, 0);
    prod.served.stop();
    assert_eq!(restored(&prod, &state), Some(own));
}

#[test]
fn known_nodes_are_not_used_for_another_path_of_the_same_proxy() {
    let site = site();
    assert_eq!(site.run("snapshot").code, 0);

    let mut config = kube::config::Kubeconfig::read_from(site.path("kubeconfig")).expect("a kubeconfig");
    config.clusters[0]
        .cluster
        .as_mut()
        .and_then(|it| it.server.as_mut())
        .expect("a server")
        .push_str("/prod");
    std::fs::write(site.path("kubeconfig"), serde_json::to_vec(&config).expect("JSON")).expect("a file");
    let mut settings: toml::Table = site.read("config.toml").parse().expect("TOML");
    settings["cluster"]["pitstop-sim"].as_table_mut().expect("a table").remove("etcd");
    site.replace_config(&settings.to_string());

    let ended = site.run("snapshot");
    assert_ne!(ended.code, 0, "{ended:?}");
    assert_eq!(restored(&site, &state_of(&site)), None);
}

#[test]
fn unfinished_run_of_another_cluster_is_left_alone() {
    let prod = site();
    let staging = site();
    super::retries::kill_a_reboot(&staging);
    let state = state_of(&staging);
    let boot_id = prod.node(WORKER).boot_id;

    assert_eq!(run_in(&prod, &state, "runs resume --yes").code, 1);
    assert_eq!(run_in(&prod, &state, "reboot worker-1 --yes").code, 0);
    assert!(prod.node(WORKER).boot_id != boot_id && staging.node(WORKER).cordoned);
    assert_eq!(staging.run("runs resume --yes").code, 0);
}
