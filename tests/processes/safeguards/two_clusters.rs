//! Two clusters share a state directory, a context name, their node names and their etcd cluster ID.

use super::{Ended, SMALL, Site, WORKER};
use pitstop_testkit::require;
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

/// Starts a cluster whose etcd is found through its nodes in any context, and takes a snapshot.
fn site_with_snapshot() -> Site {
    let site = site();
    let mut settings: toml::Table = site.read("config.toml").parse().expect("TOML");
    settings["cluster"]["pitstop-sim"].as_table_mut().expect("a table").remove("etcd");
    site.replace_config(&settings.to_string().replace("[cluster.pitstop-sim", "[cluster.'*'"));

    assert_eq!(site.run("snapshot").code, 0);
    site
}

#[test]
fn files_of_another_context_behind_the_same_url_are_only_candidates() {
    require!("kubectl");
    let site = site_with_snapshot();
    site.kubectl("config set-credentials prod --token=expired");
    site.kubectl("config set-context prod --cluster pitstop-sim --user prod");

    for command in ["snapshot", "plan restore"] {
        let ended = site.run(&format!("--context prod {command}"));
        assert!(ended.code != 0 && ended.mentions("context pitstop-sim"), "{ended:?}");
    }

    // With a valid login, the cluster shows that it is the same.
    site.kubectl("config set-context prod --user pitstop-sim-admin");
    assert_eq!(site.run("--context prod plan restore").code, 0);
}

#[test]
fn candidates_can_be_used_if_the_port_changes_in_an_outage() {
    require!("kubectl");
    let site = site_with_snapshot();
    let path = restored(&site, &state_of(&site)).expect("a snapshot");
    let path = path.as_str().expect("a path");
    let address = site.node("cp-1").address.expect("an address");
    site.kubectl("config set-cluster pitstop-sim --server https://127.0.0.1:9");

    for (command, flag, candidate) in [("plan restore", "--from=", path), ("snapshot", "", address.as_str())]
    {
        let ended = site.run(command);
        assert!(ended.code != 0 && ended.mentions(candidate), "{ended:?}");

        // The name of a snapshot has its time in seconds.
        std::thread::sleep(std::time::Duration::from_millis(500));
        let ended = site.run(&format!("{command} {flag}{candidate}"));
        assert_eq!(ended.code, 0, "{ended:?}");
    }
}

#[test]
fn another_uid_excludes_a_snapshot_and_a_journal_at_the_same_address() {
    let site = site_with_snapshot();
    let state = state_of(&site);
    let snapshot = site.run("plan restore -o json").json()["snapshot"].clone();
    let uid = snapshot["meta"]["cluster_uid"].as_str().expect("a UID");
    super::retries::kill_a_reboot(&site);

    let journals = std::fs::read_dir(state.join("pitstop/runs")).expect("a directory").flatten();
    let sidecar = PathBuf::from(format!("{}.json", snapshot["path"].as_str().expect("a path")));
    for path in journals.map(|entry| entry.path()).chain([sidecar]) {
        let text = std::fs::read_to_string(&path).expect("a file");
        std::fs::write(path, text.replace(uid, "of-the-earlier-cluster")).expect("a file");
    }

    assert_eq!(restored(&site, &state), None);
    let ended = site.run("runs resume reboot-worker-1 --yes");
    assert!(ended.code != 0 && site.node(WORKER).cordoned, "{ended:?}");
}

#[test]
fn snapshot_without_a_cluster_uid_is_a_candidate_after_its_nodes_are_replaced() {
    let site = site_with_snapshot();
    let state = state_of(&site);
    let snapshot = site.run("plan restore -o json").json()["snapshot"].clone();
    let path = snapshot["path"].as_str().expect("a path");
    let members = snapshot["meta"]["members"].as_array().expect("members");

    // 0.6.0 recorded only the UIDs of the nodes.
    let journals = std::fs::read_dir(state.join("pitstop/runs")).expect("a directory").flatten();
    for file in journals.map(|entry| entry.path()).chain([PathBuf::from(format!("{path}.json"))]) {
        let mut text = std::fs::read_to_string(&file).expect("a file");
        text = text.replace(snapshot["meta"]["cluster_uid"].as_str().expect("a UID"), "");
        for member in members {
            let uid = member["node_uid"].as_str().expect("a UID");
            text = text.replace(uid, &format!("before-{uid}"));
        }
        std::fs::write(file, text).expect("a file");
    }

    let ended = site.run("plan restore");
    assert!(ended.code != 0 && ended.mentions(path), "{ended:?}");
    assert_eq!(site.run(&format!("plan restore --from={path}")).code, 0);
}
