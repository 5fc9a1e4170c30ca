//! Logs to `pitstop.DATE.log` in the state directory, rotating daily and keeping two weeks of files.
//!
//! Nothing is logged to the terminal, where a stray line would corrupt the console's screen.

use crate::domain::{Failure, FailureKind};
use std::path::Path;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

const MAX_LOG_FILES: usize = 14;

/// The number of lines buffered for a slow disk. The buffer is preallocated, and excess lines are dropped.
const MAX_BUFFERED_LINES: usize = 8_192;

/// A guard that flushes the log when dropped.
#[must_use]
pub struct LogFile {
    _guard: WorkerGuard,
}

/// Initializes logging. Returns `None` if the directory is not writable, which should not prevent startup.
pub fn init(directory: &Path, level: &str) -> Result<Option<LogFile>, Failure> {
    let filter = parse_filter(level)?;
    if std::fs::create_dir_all(directory).is_err() {
        return Ok(None);
    }

    let file = RollingFileAppender::builder()
        .rotation(Rotation::DAILY)
        .filename_prefix("pitstop")
        .filename_suffix("log")
        .max_log_files(MAX_LOG_FILES)
        .build(directory);
    let Ok(file) = file else { return Ok(None) };
    restrict_permissions(directory);

    let (writer, guard) = NonBlockingBuilder::default().buffered_lines_limit(MAX_BUFFERED_LINES).finish(file);
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(false).finish();
    // A second call in the same process, as in tests, keeps the first subscriber.
    if tracing::subscriber::set_global_default(subscriber).is_err() {
        return Ok(None);
    }

    tracing::info!(version = env!("CARGO_PKG_VERSION"), pid = std::process::id(), "starting");
    Ok(Some(LogFile { _guard: guard }))
}

/// Initializes logging to `writer` instead of a file, which would be lost with a pod. The writer adds the
/// time and level.
pub fn init_with_writer<W>(writer: W, level: &str) -> Result<(), Failure>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let format = tracing_subscriber::fmt().without_time().with_level(false).with_target(false);
    let subscriber =
        format.with_env_filter(parse_filter(level)?).with_writer(writer).with_ansi(false).finish();
    // A second call in the same process keeps the first subscriber.
    drop(tracing::subscriber::set_global_default(subscriber));
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "starting");
    Ok(())
}

/// Restricts the logs to their owner, because they name pods, hosts and people.
///
/// The directory mode also protects files that a long session creates at midnight.
fn restrict_permissions(directory: &Path) {
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let logs = entries.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        for (path, mode) in logs.map(|path| (path, 0o600)).chain([(directory.to_owned(), 0o700)]) {
            // Files owned by another user stay unchanged.
            let _ = std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode));
        }
    }
}

/// Parses `--log-level`.
///
/// A bare level applies to pitstop only, and other crates log warnings and above. `kube_client` is silenced
/// because it logs failed connections without an address, and pitstop reports those itself.
fn parse_filter(level: &str) -> Result<EnvFilter, Failure> {
    let is_bare = !level.contains(['=', ',']);
    let directives = if is_bare { format!("warn,kube_client=off,pitstop={level}") } else { level.to_owned() };
    EnvFilter::builder().parse(directives).map_err(|error| {
        Failure::new(FailureKind::Local, format!("invalid --log-level {level:?}: {error}"))
            .with_hint("use error, warn, info, debug, trace, or a filter such as info,kube=debug")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_levels_and_filter_directives() {
        for level in ["info", "debug", "off", "info,kube=debug"] {
            assert!(parse_filter(level).is_ok(), "{level}");
        }
        assert!(parse_filter("loud").unwrap_err().to_line().contains("--log-level \"loud\""));
    }
}
