//! Skips a test that this machine cannot run, and sets the size of sweeps and fleets.

use std::io::Write as _;

/// Returns from the test, which counts as skipped, unless all these programs are installed. In CI, the test
/// fails instead.
#[macro_export]
macro_rules! require {
    ($($program:literal),+) => {
        if !$crate::requirements::has_programs(&[$($program),+]) {
            return;
        }
    };
}

/// The implementation of [`require!`].
pub fn has_programs(programs: &[&str]) -> bool {
    let missing: Vec<&str> = programs.iter().copied().filter(|program| !is_installed(program)).collect();
    if missing.is_empty() {
        return true;
    }
    let reason = format!("missing {}", missing.join(", "));
    assert!(!is_set("CI"), "{reason}; CI is set, so no test may be skipped");
    skip(&reason);
    false
}

/// An absolute path stands for itself. A test that uses this machine as a Linux node requires `/proc/uptime`.
fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs: Vec<_> = std::env::split_paths(&path).collect();
    // The tests also look for these two outside PATH.
    if matches!(program, "sshd" | "ip") {
        dirs.extend(["/usr/sbin".into(), "/sbin".into()]);
    }
    dirs.iter().any(|dir| dir.join(program).is_file())
}

/// Reports that the current test is skipped. `tests/run` collects these lines.
pub fn skip(reason: &str) {
    let line = format!("skipped {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The test harness hides what a passing test prints with `eprintln!`, but not this.
    drop(std::io::stderr().write_all(line.as_bytes()));
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Returns whether sweeps and fleets run at their full size, as under `tests/run --full`.
pub fn is_full() -> bool {
    is_set("PITSTOP_TEST_FULL")
}

/// Chooses the size of a sweep or a fleet.
pub fn sized<T>(small: T, full: T) -> T {
    if is_full() { full } else { small }
}

/// Returns all `cases` at the full size, and otherwise one in `stride`.
pub fn sweep<T>(stride: usize, cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    cases.into_iter().step_by(sized(stride, 1))
}
