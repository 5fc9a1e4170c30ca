//! A published status is accepted only within limits, and with its text sanitized.

use crate::invariants::{check_status, measure, store};
use crate::{repeated, sample_status};
use pitstop_domain::StepState;
use pitstop_engine::attach::Status;
use serde_json::json;

#[test]
fn oversized_statuses_are_rejected_before_anything_is_built() {
    for (element, count) in [("0", 1 << 20), ("{}", 200_000), ("null", 200_000)] {
        let mut status = sample_status();
        status["view"]["open"] = json!("MANY");
        let bytes = store(status.to_string().replace(r#""MANY""#, &repeated(element, count)).as_bytes());
        let (result, peak) = measure(|| Status::decode(&bytes).map(drop));
        assert!(result.is_err() && peak < 8 << 20, "{element}: {result:?}, {peak} bytes");
    }
}

#[test]
fn a_status_just_within_the_limit_needs_bounded_memory() {
    let mut status = sample_status();
    status["events"][0][1]["unknown"] = json!("MANY");
    let bytes = store(status.to_string().replace(r#""MANY""#, &repeated("0", 940_000)).as_bytes());
    let (result, peak) = measure(|| Status::decode(&bytes).map(drop));
    assert_eq!(result, Ok(()), "{peak} bytes");
}

#[test]
fn text_and_durations_are_bounded_in_every_spelling() {
    let mut status = sample_status();
    status["view"]["held"] = json!("a\u{1b}[2Jb");
    status["view"]["steps"][0]["state"] = json!({"ended": [{"done": ""}, [u64::MAX, 0]]});
    status["view"]["steps"][0]["step"]["timeout_seconds"] = json!(1e19);
    let view = check_status(&store(status.to_string().as_bytes())).unwrap();
    let StepState::Ended(_, took) = view.steps[0].state else { panic!("{:?}", view.steps[0]) };
    assert_eq!(view.held.as_deref(), Some("ab"));
    assert_eq!([took, view.steps[0].step.timeout].map(|duration| duration.as_secs()), [1 << 31; 2]);
}
