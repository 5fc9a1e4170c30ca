//! Stored formats: every sample is deserialized and serialized again, and must keep all its keys and values.
//!
//! Parsing alone would not catch a renamed field that has a serde default. The field would silently lose its
//! value.

use crate::samples::{Sample, assert_compatible, files, gunzip, json, pinned, samples};
use crate::shape::lost;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::config::{KubeConfigOptions, Kubeconfig};
use pitstop::backend::kube::JobKey;
use pitstop::backend::store::{ArchiveMeta, SnapshotMeta};
use pitstop::console::record::Recording;
use pitstop::console::update::update;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::cluster::etcd::discovery::EtcdLocation;
use pitstop::domain::cluster::node::NodeRow;
use pitstop::domain::cluster::temporary_change::SurgeRecord;
use pitstop::domain::run::rehearsal::Rehearsal;
use pitstop::engine::journal::{History, JournalCopy, JournalLine};
use pitstop::engine::probe::Baselines;
use pitstop::engine::watched_updates;
use pitstop::sim::Scenario;
use pitstop::sim::scenario::captured::Line;
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::served::ServedCluster;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Checks that `find_lost` reports no path for any sample in `directory`, except those in
/// `pinned/migrated.txt`.
fn assert_preserved(directory: &str, find_lost: impl Fn(&Sample) -> Vec<String>) {
    let migrated = pinned("migrated");
    let mut problems = Vec::new();
    for sample in samples(directory) {
        let heading = format!("{}/{directory}", sample.release);
        let allowed: Vec<_> =
            migrated.iter().filter(|it| it.heading == heading || it.heading == "any").collect();
        for path in BTreeSet::from_iter(find_lost(&sample)) {
            if !allowed.iter().any(|section| section.lines.contains(&path)) {
                problems.push(format!("{heading}/{}: lost {path}", sample.name));
            }
        }
    }
    assert_compatible(&problems);
}

/// Returns the paths of a JSON document that do not survive a round trip through `T`, or the parse error.
fn round_trip<T: Serialize + DeserializeOwned>(text: &str) -> Vec<String> {
    match serde_json::from_str::<T>(text) {
        Ok(parsed) => lost("", &json(text), &json(&serde_json::to_string(&parsed).expect("serializable"))),
        Err(error) => vec![format!("everything: {error}")],
    }
}

#[test]
fn journals() {
    assert_preserved("runs", |sample| sample.text.lines().flat_map(round_trip::<JournalLine>).collect());
}

#[test]
fn totals_of_endpoints_become_services() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut converted = 0;
    for sample in samples("runs") {
        let last = sample.text.lines().rev().map(json).find(|line| line["line"] == "memory");
        let Some(totals) = last.as_ref().and_then(|line| line["memory"]["endpoints"].as_object()) else {
            continue;
        };

        let path = directory.path().join(&sample.name);
        std::fs::write(&path, &sample.text).expect("a file");
        let services = pitstop::engine::journal::read(&path).expect("a journal").checkpoint.recovery.services;
        let found =
            services.iter().map(|it| (it.service.to_string(), Value::from(it.workloads[0].endpoints)));
        assert_eq!(found.collect::<serde_json::Map<_, _>>(), *totals, "{}", sample.name);
        converted += totals.len();
    }
    assert!(converted > 0);
}

#[test]
fn in_cluster_journal_copies() {
    assert_preserved("configmaps", |sample| {
        let mut paths = Vec::new();
        for (key, data) in json(&sample.text)["binaryData"].as_object().expect("binary data") {
            let bytes = STANDARD.decode(data.as_str().expect("a string")).expect("base64");
            let copy = JournalCopy::unpack(&bytes, "pitstop-sim", key).expect("a journal copy");
            assert!(key.starts_with(copy.record().expect("a journal").header.run.as_str()), "{key}");
            paths.extend(gunzip(&bytes).lines().flat_map(round_trip::<JournalLine>));
        }
        paths
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_list_finds_in_cluster_journal_copies() {
    for sample in samples("configmaps") {
        let served = ServedCluster::start("minimal");
        let kubeconfig = Kubeconfig::read_from(served.sim_dir().join("kubeconfig")).expect("a kubeconfig");
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
        let client = kube::Client::try_from(config.expect("a configuration")).expect("a client");
        let mut object = json(&sample.text);
        object["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");
        let request = http::Request::post("/api/v1/namespaces/kube-system/configmaps")
            .header("content-type", "application/json")
            .body(object.to_string().into_bytes());
        client.request::<Value>(request.expect("a request")).await.expect("a created ConfigMap");

        let output = served.command().args(["runs", "list", "-o", "json"]).output().expect("pitstop runs");
        let listed: Vec<Value> = String::from_utf8_lossy(&output.stdout).lines().map(json).collect();
        for key in object["binaryData"].as_object().expect("binary data").keys() {
            let id = key.strip_suffix(".v1.gz").expect("format 1");
            assert!(listed.iter().any(|run| run["id"] == id), "{id} is not listed: {output:?}");
        }
    }
}

#[test]
fn recordings() {
    assert_preserved("recordings", |sample| {
        let (header, recording) = Recording::parse(&sample.text).expect("a recording");
        let mut model = recording.start.clone();
        for recorded in &recording.events {
            let message = recorded.to_message(&model);
            update(&mut model, message);
        }

        let rewritten = recording.to_json_lines(header.at).expect("serializable");
        assert_eq!(rewritten.lines().count(), sample.text.lines().count(), "{}", sample.name);

        let lines = sample.text.lines().zip(rewritten.lines());
        // The header names the version that writes the file.
        lines
            .flat_map(|(old, new)| lost("", &json(old), &json(new)))
            .filter(|path| path != ".program")
            .collect()
    });
}

#[test]
fn rolling_update_timelines() {
    assert_preserved("rollouts", |sample| {
        let state = tempfile::tempdir().expect("a directory");
        let directory = state.path().join("rollouts/pitstop-sim");
        std::fs::create_dir_all(&directory).expect("a directory");
        std::fs::write(directory.join(&sample.name), &sample.text).expect("a file");
        let began = sample.name.trim_end_matches(".json").parse().expect("a timestamp");
        let loaded = watched_updates::load(state.path(), "pitstop-sim", Stamp(began)).expect("a timeline");
        let rewritten = json(&serde_json::to_string(&loaded).expect("serializable"));
        lost(".rollout", &json(&sample.text)["rollout"], &rewritten)
    });
}

#[test]
fn snapshot_sidecars() {
    assert_preserved("snapshots", |sample| round_trip::<SnapshotMeta>(&sample.text));
}

#[test]
fn archive_sidecars() {
    assert_preserved("archives", |sample| round_trip::<ArchiveMeta>(&sample.text));
}

#[test]
fn known_nodes() {
    // The enclosing type is private, so its keys are compared with a file that the binary writes.
    let served = ServedCluster::start("default");
    served.command().arg("snapshot").output().expect("pitstop runs");

    let path = files(&served.home().join("state/pitstop/known")).pop().expect("a file of known nodes");
    let written = json(&std::fs::read_to_string(path).expect("a readable file"));
    assert_preserved("known", |sample| {
        let known = json(&sample.text);
        let keys = known.as_object().expect("an object").keys();
        let mut paths: Vec<String> =
            keys.filter(|key| written.get(key.as_str()).is_none()).cloned().collect();
        paths.extend(lost(".format", &known["format"], &written["format"]));
        paths.extend(round_trip::<Vec<NodeRow>>(&known["nodes"].to_string()));
        paths.extend(round_trip::<Option<EtcdLocation>>(&known["place"].to_string()));
        paths
    });
}

#[test]
fn captures() {
    assert_preserved("captures", |sample| {
        Scenario::parse(&sample.text).expect("a capture");
        sample.text.lines().flat_map(round_trip::<Line>).collect()
    });
}

#[test]
fn rehearsals() {
    assert_preserved("rehearsals", |sample| round_trip::<Rehearsal>(&sample.text));
}

#[test]
fn probe_baselines() {
    assert_preserved("baselines", |sample| round_trip::<Baselines>(&sample.text));
}

/// Unknown keys are errors, so parsing is enough to catch a renamed key.
#[test]
fn configuration() {
    for sample in samples("config") {
        if let Err(error) = pitstop::config::parse(&sample.text, Path::new(&sample.name)) {
            panic!("{}/{}: {error:?}", sample.release, sample.name);
        }
    }
}

/// Unknown keys are errors, so parsing is enough to catch a renamed key.
#[test]
fn scenarios() {
    for sample in samples("scenarios") {
        if let Err(error) = Scenario::parse(&sample.text) {
            panic!("{}/{}: {error:?}", sample.release, sample.name);
        }
    }
}

#[test]
fn status_views() {
    assert_preserved("statuses", |sample| {
        let object = json(&sample.text);
        let data =
            object["binaryData"].as_object().and_then(|data| data.values().next()?.as_str()).expect("a view");
        round_trip::<pitstop::engine::attach::Status>(&gunzip(&STANDARD.decode(data).expect("base64")))
    });
}

#[test]
fn job_configurations() {
    for sample in samples("job-configs") {
        let object = json(&sample.text);
        let text = object["data"]["config.toml"].as_str().expect("a configuration");
        assert!(
            !pitstop::config::parse(text, Path::new("config.toml"))
                .expect("a valid configuration")
                .cluster
                .is_empty()
        );
    }
}

#[test]
fn surge_records() {
    assert_preserved("surges", |sample| {
        let node = json(&sample.text);
        let annotations = node["metadata"]["annotations"].as_object().expect("annotations");
        let records = annotations.iter().filter(|(key, _)| key.starts_with("pitstop.dev/surge-"));
        let records: Vec<_> = records.map(|(key, value)| (key, value.as_str().expect("a string"))).collect();
        assert!(!records.is_empty());

        let read = |(key, value): (&String, &str)| {
            let record = SurgeRecord::parse("worker-1", key, value).expect("a record");
            lost("", &json(value), &json(&serde_json::to_string(&record).expect("serializable")))
        };
        records.into_iter().flat_map(read).collect()
    });
}

#[test]
fn settled_runs() {
    for cache in samples("settled") {
        let state = tempfile::tempdir().expect("a directory");
        let runs = state.path().join("runs");
        std::fs::create_dir(&runs).expect("a directory");
        for run in samples("runs").iter().filter(|run| run.release == cache.release) {
            std::fs::write(runs.join(&run.name), &run.text).expect("a file");
        }

        let path = state.path().join(&cache.name);
        let without_cache = History::open(state.path()).unsettled();
        let written = std::fs::read_to_string(&path).expect("a cache of the same name");
        // A cache can outlast a journal.
        let has_journal = |line: &&str| {
            line.split_once(' ').is_some_and(|(_, id)| runs.join(format!("{id}.jsonl")).exists())
        };
        assert!(
            cache.text.lines().filter(has_journal).all(|line| written.lines().any(|own| own == line)),
            "{written}"
        );

        std::fs::write(&path, &cache.text).expect("a file");
        assert!(!without_cache.is_empty());
        assert_eq!(History::open(state.path()).unsettled(), without_cache);
    }
}

#[tokio::test(start_paused = true)]
async fn receipts_of_alarms() {
    for sample in samples("receipts") {
        let env = TestEnv::new("minimal");
        let name = json(&sample.text)["metadata"]["name"].take();
        let incident =
            name.as_str().and_then(|name| name.strip_prefix("pitstop-reported-")).expect("an incident");
        let job = JobKey { namespace: "kube-system".to_owned(), name: "pitstop-1".to_owned() };
        assert!(!env.backends.cluster.is_reported(&job, incident).await.expect("an answer"));

        let receipt = serde_json::json!({ "metadata": { "name": name, "namespace": job.namespace } });
        env.sim.store().create(&CONFIG_MAPS, receipt).expect("a ConfigMap");
        assert!(env.backends.cluster.is_reported(&job, incident).await.expect("an answer"));
    }
}
