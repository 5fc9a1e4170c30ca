//! A journal copy is accepted only as a whole, within limits, and without approvals.

use crate::invariants::{check_copy, measure, store};
use crate::{repeated, sample_copy, to_text};
use pitstop_engine::journal::{self, JournalCopy};
use serde_json::{Value, json};

/// Returns the sample with a second header that has `extra` among its fields.
fn with_later_header(extra: &str) -> Vec<u8> {
    let mut lines = sample_copy();
    let mut later = lines[0].clone();
    later.as_object_mut().unwrap().remove("spec");
    later["EXTRA"] = json!(0);
    lines.insert(1, later);
    store(to_text(&lines).replace(r#""EXTRA":0"#, extra).as_bytes())
}

#[test]
fn no_spelling_of_an_approval_survives_the_import() {
    for extra in [
        r#""approved":["planted"]"#,
        r#""approved":["planted"],"imported":false"#,
        r#""approv\u0065d":["planted"]"#,
        r#""approv\u200bed":["planted"]"#,
        r#""approved":["planted"],"unknown":{"$serde_json::private::RawValue":0}"#,
    ] {
        let bytes = with_later_header(extra);
        assert_eq!(check_copy(&bytes).unwrap().later_headers.len(), 1);
        let dir = tempfile::tempdir().unwrap();
        let path = JournalCopy::unpack(&bytes, "sim", "a test").unwrap().install(dir.path()).unwrap();
        assert!(!std::fs::read_to_string(&path).unwrap().contains("planted"), "{extra}");
        assert!(journal::read(&path).unwrap().is_imported());
    }
}

#[test]
fn any_invalid_line_rejects_the_copy() {
    let lines = sample_copy();
    let in_node_run = lines.len() - 3;
    let last_of_roll = lines.iter().rposition(|line| line["line"] == "header").unwrap();
    for position in [1, last_of_roll, in_node_run, lines.len()] {
        for invalid in
            ["{", "", "7", r#"{"line":"other"}"#, "{\"line\":\"\u{1b}[2J\"}", r#"{"line":"\u001b[2J"}"#]
        {
            let text = format!("{}{invalid}\n{}", to_text(&lines[..position]), to_text(&lines[position..]));
            assert!(check_copy(&store(text.as_bytes())).is_err(), "{invalid} at {position}");
        }
    }
}

#[test]
fn sanitizes_keys_and_unknown_fields() {
    let mut lines = sample_copy();
    lines[1]["event"]["plan"]["accept"] = json!({"dns\u{1b}[2J": "known\u{7}"});
    lines[1]["EXTRA"] = json!(0);
    let text = to_text(&lines).replace(r#""EXTRA":0"#, r#""unknown":{"$serde_json::private::RawValue":0}"#);
    let record = check_copy(&store(text.as_bytes())).unwrap();
    assert_eq!(json!(record.plan().unwrap().accept), json!({"dns": "known"}));
}

fn event(lines: &[Value], fields: &str) -> String {
    format!(r#"{{"line":"event","event":{{"op":1,"run":{},"at":0,{fields}}}}}"#, lines[0]["run"]) + "\n"
}

#[test]
fn oversized_copies_are_rejected_before_anything_is_built() {
    let lines = sample_copy();
    let noted = r#""event":"noted","step":0,"warn":false,"text":"""#;
    let nested =
        |inner: String, _| format!(r#""event":"child","step":6,"child":{{"op":1,"run":"r","at":0,{inner}}}"#);
    let unknown = |element, count| format!(r#"{noted},"unknown":{}"#, repeated(element, count));
    for (name, tail) in [
        ("numbers", event(&lines, &unknown("0", 1 << 20))),
        ("objects", event(&lines, &unknown(r#"{"a":0}"#, 200_000))),
        (
            "nulls",
            event(
                &lines,
                &format!(
                    r#""event":"finished","state":"done","left":[],"open":{}"#,
                    repeated("null", 300_000)
                ),
            ),
        ),
        ("nested events", event(&lines, &(0..25).fold(unknown("0", 200_000), nested))),
        (
            "nested arrays",
            event(&lines, &format!(r#"{noted},"unknown":{}{}"#, "[".repeat(100), "]".repeat(100))),
        ),
        ("lines", event(&lines, noted).repeat(90_000)),
    ] {
        let bytes = store((to_text(&lines[..2]) + &tail).as_bytes());
        let (result, peak) = measure(|| JournalCopy::unpack(&bytes, "sim", "a test").map(drop));
        assert!(result.is_err() && peak < 8 << 20, "{name}: {result:?}, {peak} bytes");
    }
}

#[test]
fn copies_just_within_the_limits_need_bounded_memory() {
    let lines = sample_copy();
    let open = |element, count| {
        format!(r#""event":"finished","state":"done","left":[],"open":{}"#, repeated(element, count))
    };
    for (name, fields, count) in [
        ("numbers", format!(r#""event":"queued","queue":{}"#, repeated("6", 470_000)), 1),
        ("nulls", open("null", 82_000), 3),
        ("unit variants", open(r#""take_lock""#, 140_000), 3),
    ] {
        let bytes = store((to_text(&lines[..2]) + &event(&lines, &fields).repeat(count)).as_bytes());
        let (result, peak) = measure(|| JournalCopy::unpack(&bytes, "sim", "a test")?.record().map(drop));
        println!("{name}: {} MiB", peak >> 20);
        assert_eq!(result, Ok(()), "{name}");
    }
}

#[test]
fn a_roll_that_names_itself_as_a_node_run_is_read_once() {
    let mut lines = sample_copy();
    let run = lines[0]["run"].clone();
    lines.iter_mut().find(|line| line["event"]["event"] == "turn_began").unwrap()["event"]["child_run"] = run;
    let record = check_copy(&store(to_text(&lines).as_bytes())).unwrap();
    assert!(journal::read_node_runs(&record).is_empty());
}

#[test]
fn stored_matchers_are_not_compiled_when_a_copy_is_read() {
    let mut lines = sample_copy();
    // An earlier version accepted the last one.
    let mut matchers = vec![r#"a=~"\w{60}""#; 4];
    matchers.push("severity=“critical”");
    lines[0]["spec"]["health"]["monitoring"]["block_on"] = json!(matchers);
    let bytes = store(to_text(&lines).as_bytes());
    let (result, peak) = measure(|| JournalCopy::unpack(&bytes, "sim", "a test")?.record().map(drop));
    assert!(result.is_ok() && peak < 2 << 20, "{result:?}, {peak} bytes");
}
