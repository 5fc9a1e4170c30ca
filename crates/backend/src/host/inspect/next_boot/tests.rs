//! Tests what the script lets leave a host, with a real shell and awk. `tests/hosts` tests the rules on a real
//! systemd.

use super::reading::{Format, Reading, parse_yaml};
use super::script;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

/// Returns what the script prints of a file with this content.
fn sent(format: Format, content: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let path = file.path().to_str().unwrap();

    let mut reading = Reading::new(false);
    reading.read(format, path);
    let queries = reading.take_unanswered();
    let argv = script::command(&queries);
    let output = Command::new(argv[0]).args(&argv[1..]).output().unwrap();
    reading.add(&queries, &String::from_utf8_lossy(&output.stdout)).unwrap();
    reading.read(format, path).text().expect("the content").to_owned()
}

fn parsed(format: Format, content: &str) -> Value {
    parse_yaml(&sent(format, content)).expect("valid YAML")
}

#[test]
fn secrets_stay_on_the_host_in_any_notation() {
    let content = "token: PLANTED # PLANTED\npassword: \"PLANTED \\\" PLANTED\"\nkey: 'PLANTED\n  name: PLANTED'\n\
        data: |\n  name: PLANTED\n  -----BEGIN PRIVATE KEY-----\nlong: PLANTED\n  PLANTED\npin: 918273\n\
        flow: {secret: PLANTED, \"list\":[PLANTED, &PLANTED PLANTED]}\nserver: https://a:PLANTED@b\n\
        env: [{name: A, value: PLANTED}]\nargs: [--token=PLANTED, --secret, /PLANTED, 'sh PLANTED']\n\
        client-certificate-data: PLANTEDLS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t\n";

    for format in [
        Format::Certificates,
        Format::Yaml,
        Format::KubeletConfig,
        Format::Kubeconfig,
        Format::Manifest,
        Format::Network,
    ] {
        let text = sent(format, content);
        assert!(!["PLANTED", "918273", "PRIVATE"].iter().any(|secret| text.contains(secret)), "{text}");
        assert!(parse_yaml(&text).is_ok(), "{text}");
    }
}

#[test]
fn used_fields_arrive_however_the_file_was_saved() {
    for content in [
        "staticPodPath: /a b # c\nmaxPods: 110\nfailSwapOn: false",
        "\u{feff}---\r\nstaticPodPath: '/a b'\r\nmaxPods:   110  \r\n\r\nfailSwapOn: false\r\n",
        r#"{"staticPodPath":"/a b","maxPods":110,"failSwapOn":false}"#,
        "{\n\t\"staticPodPath\": \"/a b\",\n\t\"maxPods\": 110,\n\t\"failSwapOn\": false\n}\n",
    ] {
        let expected = serde_json::json!({"staticPodPath": "/a b", "maxPods": 0, "failSwapOn": false});
        assert_eq!(parsed(Format::KubeletConfig, content), expected, "{content}");
    }

    let pod = parsed(Format::Manifest, "command:\n- etcd\n- --data-dir=/a\n- --key-file\n- /b\n");
    assert_eq!(pod["command"], serde_json::json!(["x", "--data-dir=/a", "--key-file", "/b"]));
}

#[test]
fn syntax_error_keeps_its_line() {
    for content in ["a: 1\n  b: 2\n", "a:\n  b: 1\n c: 2\n", "a: b: c\n", "a: \"b\nc: d\n", "{{\n", "a: *b\n"]
    {
        let line = parse_yaml(content).expect_err(content);
        assert_eq!(parse_yaml(&sent(Format::Yaml, content)), Err(line), "{content}");
    }
}

#[test]
fn command_suits_every_login_shell() {
    let queries = BTreeSet::from(["yaml:/a".to_owned(), "service:a.service".to_owned()]);
    let line = script::command(&queries).concat();
    assert!(!line.contains(['\n', '!']) && !line.contains("\\\\"));
}

#[test]
fn output_that_is_cut_off_names_what_was_being_read() {
    let queries = BTreeSet::from(["stat:/a".to_owned(), "stat:/b".to_owned()]);
    assert_eq!(Reading::new(false).add(&queries, "\n@stat:/a\n"), Err("/a".to_owned()));
}
