//! Tests for parsing capture files.

use super::*;

const HEADER: &str = r#"{"capture":{"format":1,"taken":"2026-12-01T08:00:00Z","version":"v1.34.2"}}"#;

#[test]
fn rejects_malformed_capture() {
    let parse_error = |lines: &str| Capture::parse(&format!("{HEADER}\n{lines}")).unwrap_err();
    assert!(parse_error("{\"colour\":1}").starts_with("line 2 is not one of a captured cluster"));
    assert!(parse_error(r#"{"pods":{"metadata":{},"spec":3,"each":[]}}"#).contains("there is no spec 3"));
    assert!(parse_error(r#"{"spec":{"number":1,"is":{}}}"#).contains("out of order"));
    assert!(parse_error("{\n\"spec\": 1}").contains("an editor has spread them"));
    let spec = r#"{"spec":{"number":0,"is":{}}}"#;
    assert!(parse_error(spec).contains("it was cut: it has no pods"), "of an earlier version");
    let counted = HEADER.replace("\"format\":1", "\"format\":1,\"lines\":2");
    let truncated = Capture::parse(&format!("{counted}\n{spec}")).unwrap_err();
    assert_eq!(truncated, "it was cut: 2 lines should follow the first, and 1 do");
    let newer = HEADER.replace("\"format\":1", "\"format\":9");
    assert!(Capture::parse(&newer).unwrap_err().contains("a newer pitstop wrote it"));
    assert!(Capture::parse(r#"{"spec":{"number":0,"is":{}}}"#).unwrap_err().contains("does not begin"));
}
