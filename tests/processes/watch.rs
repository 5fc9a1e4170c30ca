//! Tests for `pitstop watch --selector`.

use pitstop_testkit::served::ServedCluster;

const TWO_POOLS: &str = r#"
[size]
control_planes = 1
workers = 3
[[node]]
name = "worker-1"
version = "v1.35.1"
labels = { team = "web" }
"#;

#[test]
fn selector_limits_the_nodes_and_must_match_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let scenario = dir.path().join("pools.toml");
    std::fs::write(&scenario, TWO_POOLS).expect("a file");

    let cluster = ServedCluster::start(scenario.to_str().expect("a path"));
    for (selector, code, expected) in [
        ("team=web", 0, "nothing to watch: no rolling update: 1 node, all at v1.35.1"),
        ("team=wbe", 1, "no nodes match --selector team=wbe"),
        ("team in web", 1, "invalid --selector"),
    ] {
        let args = ["watch", "--to-version", "v1.35.1", "-l", selector];
        let output = cluster.command().args(args).output().expect("pitstop runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && text.contains(expected), "{selector}: {text}");
    }
}
