//! Tests for parsing capture files.

use super::*;

const HEADER: &str = r#"{"capture":{"format":1,"taken":"2026-12-01T08:00:00Z","version":"v1.34.2"}}"#;

#[test]
fn rejects_malformed_capture() {
    let parse_error = |lines: &str| Capture::parse(&format!("{HEADER}\n{lines}")).unwrap_err();
    assert!(parse_error("{\"colour\":1}").starts_with("line 2 is not a valid capture record"));
    assert!(
        parse_error(r#"{"pods":{"metadata":{},"spec":3,"each":[]}}"#)
            .contains("spec 3 is used before it is defined")
    );
    assert!(parse_error(r#"{"spec":{"number":1,"is":{}}}"#).contains("out of order"));
    assert!(parse_error("{\n\"spec\": 1}").contains("each object must be on one line"));

    let spec = r#"{"spec":{"number":0,"is":{}}}"#;
    assert!(parse_error(spec).contains("the file is truncated: no pods found"), "of an earlier version");
    let counted = HEADER.replace("\"format\":1", "\"format\":1,\"lines\":2");
    let truncated = Capture::parse(&format!("{counted}\n{spec}")).unwrap_err();
    assert_eq!(truncated, "the file is truncated: expected 2 lines after the header, found 1");

    let newer = HEADER.replace("\"format\":1", "\"format\":9");
    assert!(Capture::parse(&newer).unwrap_err().contains("requires a newer pitstop"));
    assert!(
        Capture::parse(r#"{"spec":{"number":0,"is":{}}}"#).unwrap_err().contains("missing capture header")
    );
}

#[test]
fn damaged_capture_is_not_parsed_as_toml() {
    let header = r#"{"capture":{"format":1,"taken":"","version":"v1.34.2"}}"#;
    for (text, expected) in [
        (format!("# production\n{header}\n"), "line 1 is a comment, which a capture cannot contain"),
        (format!("[{header}]"), "line 1 starts a JSON array, but a capture"),
        (format!("[\n  {header}\n]\n"), "line 1 starts a JSON array, but a capture"),
        (format!("saved 6 nodes\n{header}\n"), "line 1 is not a valid capture record"),
    ] {
        let error = crate::Scenario::parse(&text).expect_err(&text).to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(crate::Scenario::parse("# a comment\n[size]\nworkers = 1\n").is_ok());
}
