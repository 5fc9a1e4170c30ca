//! Differential tests against kubectl, if it is installed. Given the same arguments and files, both tools
//! must reject the same input and otherwise select the same nodes and server.

use pitstop::domain::base::selector;
use pitstop_testkit::require;
use pitstop_testkit::served::{ServedCluster, pitstop};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::{Command, Output};

fn kubectl(args: &[&str]) -> Output {
    Command::new("kubectl").env("KUBECONFIG", "/dev/null").args(args).output().expect("kubectl runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Checks a few cases at a time, since each one spawns processes. All at once would keep a development build of the
/// simulator from accepting their connections in time.
fn each<T: Sync>(cases: &[T], check: impl Fn(&T) + Sync) {
    for batch in cases.chunks(3) {
        std::thread::scope(|scope| {
            for case in batch {
                scope.spawn(|| check(case));
            }
        });
    }
}

#[test]
fn rejects_same_selectors_as_kubectl() {
    require!("kubectl");
    let cases = [
        "a!=b,!c",
        "a in (b,,c)",
        "a notin ()",
        "in in (in)",
        "example.com/pool!='gpu'",
        "a!=b c!=d",
        "a!==b",
        "a=b=c",
        "a notin (\"b\")",
        "a!=b*",
        "a!=b|c",
        "a!=b && c=d",
        "a,,b",
        "a in (b",
        "a!=-b",
        "Example.com/a",
    ];

    each(&cases, |typed| {
        let args = ["create", "pdb", "x", "--min-available=1", "--dry-run=client", "--selector", typed];
        let output = kubectl(&args);
        // A selector can be valid even if a PDB cannot express it, so only parse errors count.
        let is_refused = text(&output.stderr).contains("couldn't parse the selector string");
        assert_eq!(selector::parse(typed).is_err(), is_refused, "{typed}: {}", text(&output.stderr));
    });
}

/// Returns the nodes that `kubectl drain` would drain, or `None` if it rejected the arguments.
fn drained_by_kubectl(output: &Output) -> Option<BTreeSet<String>> {
    let printed = text(&output.stdout);
    let nodes = printed.lines().filter(|line| line.contains("cordoned"));
    let names = nodes.filter_map(|line| Some(line.strip_prefix("node/")?.split(' ').next()?.to_owned()));
    let names: BTreeSet<String> = names.collect();
    (!names.is_empty()).then_some(names)
}

fn drained_by_pitstop(output: &Output) -> Option<BTreeSet<String>> {
    let page: Value = serde_json::from_slice(&output.stdout).ok()?;
    Some(page["nodes"].as_array()?.iter().filter_map(|name| Some(name.as_str()?.to_owned())).collect())
}

#[test]
fn drain_selects_same_nodes_as_kubectl() {
    require!("kubectl");
    let served = ServedCluster::start("default");
    let kubeconfig = served.sim_dir().join("kubeconfig").display().to_string();
    let cases: [&[&str]; 18] = [
        &["worker-1"],
        &["node/worker-1"],
        &["nodes/worker-1", "no/worker-2"],
        &["worker-1", "worker-1"],
        &["-l", "!node-role.kubernetes.io/control-plane"],
        &["-l", "kubernetes.io/hostname notin (worker-1),!node-role.kubernetes.io/control-plane"],
        &["-l", "kubernetes.io/hostname!='worker-1'"],
        &["-l", "kubernetes.io/hostname!=worker-1 && a=b"],
        &["worker-1", "-l", "a=b"],
        &["worker-1", "--pod-selector", "app!='postgres'"],
        &["worker-1", "--force=true", "--delete-emptydir-data=false", "--disable-eviction=0"],
        &["worker-1", "--force", "--force", "--grace-period=5", "--grace-period", "7"],
        &["worker-1", "--ignore-daemonset"],
        &["worker-1", "--timeout=30s"],
        &["worker1"],
        &["worker-1,worker-2"],
        &["pods/worker-1"],
        &[""],
    ];

    each(&cases, |args| {
        let usual = ["--kubeconfig", &kubeconfig, "drain", "--dry-run=client", "--ignore-daemonsets=true"];
        let theirs = kubectl(&[&usual, *args].concat());
        let ours = served.command().args(["drain", "--dry-run", "-o", "json"]).args(*args).output();
        let ours = ours.expect("pitstop runs");
        assert_eq!(drained_by_pitstop(&ours), drained_by_kubectl(&theirs), "{args:?}\n{theirs:?}\n{ours:?}");
    });
}

/// Unusual or malformed kubeconfig fragments.
const KUBECONFIGS: [&str; 12] = [
    "contexts: [{}, {name: a, context: {cluster: c, user: u}}]",
    "contexts: [{context: {cluster: c}}, {name: a, context: {cluster: c, user: u}}]",
    "contexts: [{name: b, context: {user: u}}, {name: a, context: {cluster: c, user: u}}]",
    "contexts: [{name: a, context: {cluster: c, user: u, extensions: [{name: x}]}}]",
    "contexts: [{name: a, context: {cluster: d, cluster: c, user: u}}]",
    "contexts: null\nextensions: null",
    "contexts: [{name: a, context: {cluster: c, user: u}}]\npreferences: {colors: true}",
    "contexts: [{name: a, context: c}]",
    "contexts: {name: a}",
    "contexts: [{name: a, context: {cluster: c, user: u}",
    "contexts: [{name: a, context: {cluster: gone, user: u}}]",
    "contexts: [{name: other, context: {cluster: c, user: u}}]",
];

#[test]
fn kubeconfig_resolves_to_same_server_as_kubectl() {
    require!("kubectl");
    let dir = tempfile::tempdir().expect("a directory");
    let numbered: Vec<(usize, &str)> = KUBECONFIGS.into_iter().enumerate().collect();
    each(&numbered, |(number, contexts)| {
        let path = dir.path().join(format!("{number}.yaml"));
        let rest = "apiVersion: v1\nkind: Config\ncurrent-context: a\n\
                    clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}, {name: d, cluster: {server: 'http://127.0.0.1:2'}}]\n\
                    users: [{name: u, user: {token: t}}]\n";
        std::fs::write(&path, format!("{rest}{contexts}\n")).expect("a file");

        let path = path.display().to_string();
        let server = "-o=jsonpath={.clusters[0].cluster.server}";
        let theirs = kubectl(&["config", "view", "--minify", server, "--kubeconfig", &path]);
        let theirs = text(&theirs.stdout).replace("http://", "");
        let ours = pitstop(dir.path()).args(["--kubeconfig", &path, "info", "-o", "json"]).output();
        let ours: Value = serde_json::from_slice(&ours.expect("pitstop runs").stdout).expect("a page");
        let trouble = ours["trouble"].as_str().unwrap_or_default();
        let reached = if theirs.is_empty() { "read the kubeconfig" } else { &theirs };
        assert!(trouble.contains(reached), "{contexts}: kubectl {theirs:?}, pitstop {trouble}");
    });
}
