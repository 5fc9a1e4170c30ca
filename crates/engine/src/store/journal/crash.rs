//! Crash injection for testing resumption, available in debug builds only.
//!
//! A process started with `PITSTOP_DIE_AT=TEXT` kills itself with SIGKILL as soon as the first journal line
//! containing the text is on disk. If `&` separates several texts, the line must contain all of them.

/// Returns whether `line` matches `PITSTOP_DIE_AT`. Always `false` in release builds.
pub(super) fn is_triggered_by(line: &[u8]) -> bool {
    cfg!(debug_assertions)
        && std::env::var("PITSTOP_DIE_AT").is_ok_and(|text| {
            !text.is_empty() && text.split('&').all(|part| String::from_utf8_lossy(line).contains(part))
        })
}

/// Kills the process if `line` matches `PITSTOP_DIE_AT`.
pub(super) fn kill_if_triggered(line: &[u8]) {
    if !is_triggered_by(line) {
        return;
    }
    let killed = std::process::Command::new("kill").arg("-9").arg(std::process::id().to_string()).status();
    // SIGKILL cannot be caught, so this is reached only if `kill` could not be run.
    tracing::error!("process survived SIGKILL: {killed:?}");
    std::process::abort();
}
