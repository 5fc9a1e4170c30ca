//! Support for `ProxyCommand`, which carries the connection over the stdin and stdout of a program such as a
//! cloud provider's tunnel.

use crate::{Stream, process};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, copy, duplex, split};
use tokio::process::ChildStderr;
use tokio::time::timeout;

const BUFFER_SIZE: usize = 64 * 1024;
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Spawns `command` through a shell, as `ssh` does, and returns its stdio as a stream. The process is
/// terminated when the connection closes.
pub(super) fn spawn(command: &str) -> io::Result<Stream> {
    let (mut child, mut stdin, mut stdout, stderr) =
        process::spawn_piped(process::command("sh").args(["-c", &format!("exec {command}")]))?;
    let (ours, theirs) = duplex(BUFFER_SIZE);
    let (mut reader, mut writer) = split(theirs);
    log_stderr(stderr);

    tokio::spawn(async move {
        // The connection ends as soon as either direction does.
        tokio::select! {
            _ = copy(&mut reader, &mut stdin) => {}
            _ = copy(&mut stdout, &mut writer) => {}
        }
        drop((stdin, stdout));
        // The child is killed on drop if it outlives the grace period.
        let _ = timeout(EXIT_GRACE_PERIOD, child.wait()).await;
    });
    Ok(Box::new(ours))
}

/// Forwards the child's stderr to the log, with secrets redacted.
fn log_stderr(stderr: ChildStderr) {
    tokio::spawn(async move {
        let mut lines = BufReader::new(stderr).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            tracing::info!(line = pitstop_domain::base::secret::clean(&line), "ProxyCommand");
        }
    });
}
