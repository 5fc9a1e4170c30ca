//! Builds the command that runs `probe/probe.sh` on a host.
//!
//! Some login shells reject a quoted line break, an exclamation mark or a doubled backslash. The programs
//! therefore have neither of the last two, and are sent on one line each.

use std::collections::BTreeSet;
use std::sync::LazyLock;

/// Ends every process of the script before the SSH command times out, which would leave them running.
const LAUNCHER: &str =
    r#"limit=$(command -v timeout); ${limit:+$limit -s KILL 25} sh -c "$PROBE" "$0" "$@"; true"#;

/// A variable's name, its program, and the verbs that use it. sudo logs each command, so the others are left
/// out.
const PROGRAMS: [(&str, &str, &[&str]); 4] = [
    ("PROBE", include_str!("probe/probe.sh"), &[""]),
    ("WORDS", include_str!("probe/words.awk"), &[""]),
    (
        "YAML",
        include_str!("probe/yaml.awk"),
        &["yaml:", "kubelet-config:", "kubeconfig:", "manifest:", "network:"],
    ),
    ("SERVICE", include_str!("probe/service.awk"), &["service:", "sshd:", "containerd:", "kubelet:"]),
];

static ASSIGNMENTS: LazyLock<[String; 4]> =
    LazyLock::new(|| PROGRAMS.map(|(name, program, _)| format!("{name}={}", on_one_line(program))));

pub(super) fn command(queries: &BTreeSet<String>) -> Vec<&str> {
    let mut argv = vec!["env", "LC_ALL=C"];
    for ((.., verbs), assignment) in PROGRAMS.iter().zip(ASSIGNMENTS.iter()) {
        if queries.iter().any(|query| verbs.iter().any(|verb| query.starts_with(verb))) {
            argv.push(assignment);
        }
    }

    argv.extend(["sh", "-c", LAUNCHER, "pitstop-next-boot"]);
    argv.extend(queries.iter().map(String::as_str));
    argv
}

/// Joins the lines of a shell or awk program, without its comments.
fn on_one_line(program: &str) -> String {
    let mut joined = String::new();
    for line in program.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let continues = ["{", " in", " do", " |", ";;"].iter().any(|end| line.ends_with(end));
        joined.extend([line, if continues { " " } else { "; " }]);
    }
    joined
}
