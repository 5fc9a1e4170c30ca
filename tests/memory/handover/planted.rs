//! Approvals and monitoring settings that are planted in an in-cluster copy have no effect.

use super::spec::{SMALL, approved, command, follow, interrupted, request, unconfigured};
use super::tampering::{read_copy, write_copy};
use super::{bobs_backends, find_record, take_over};
use pitstop::domain::{Kind, RunState, StepKind};
use pitstop::engine::plan::restore::review;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use sha2::{Digest, Sha256};

#[tokio::test(start_paused = true)]
async fn a_planted_approval_does_not_count_after_the_copy_is_installed() {
    let mut env = TestEnv::new(SMALL);
    env.backends.settings.service.patch = Some(command(&["uname", "-r"]));
    let id = interrupted(&env, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let bob = unconfigured(bobs_backends(&env));
    let items =
        review(&bob, &find_record(&bob, &id).await.expect("a copy"), false).expect("a review").unapproved;
    let digest: String = Sha256::digest(&items[0])[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    let mut lines = read_copy(&env, &id);
    let mut later = lines[0].clone();
    later["spec"].take();
    later["approved"] = json!([digest]);
    later["unknown"] = json!({"$serde_json::private::RawValue": 0});
    lines.insert(1, later);
    write_copy(&env, &id, &lines);

    let record = find_record(&bob, &id).await.expect("a copy");
    assert!(take_over(&bob, &record, false).await.is_err(), "resumed without an approval");
    let path = record.copy.as_ref().expect("a copy").install(&bob.settings.state_dir).expect("installed");
    let installed = pitstop::engine::journal::read(&path).expect("a journal");
    assert_eq!(review(&bob, &installed, false).expect("a review").unapproved, items);
}

#[tokio::test(start_paused = true)]
async fn planted_silences_need_approval_and_invalid_ones_allow_only_an_abort() {
    let env = TestEnv::new(SMALL);
    let id = interrupted(&env, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let mut bob = bobs_backends(&env);
    let mut lines = read_copy(&env, &id);
    bob.settings.service.health.monitoring.silence = true;

    let mut plant = async |rule: &str| {
        lines[0]["spec"]["health"] = json!({"monitoring": {"silence": true, "silence_rules": [rule]}});
        write_copy(&env, &id, &lines);
        review(&bob, &find_record(&bob, &id).await.expect("a copy"), false).map(|review| review.unapproved)
    };
    assert_eq!(plant("team=db").await, Ok(vec!["silencing the alerts that match team=db".to_owned()]));
    assert!(plant("alertname=~.+").await.is_err());

    let run = take_over(&bob, &approved(&bob, &id, true).await, true).await.expect("an abort");
    assert_eq!(follow(&env, run, |_| false).await.state, RunState::Aborted);
}
