//! Support for `ProxyCommand`, which carries the connection over the stdin and stdout of a program such as a cloud
//! provider's tunnel.

use crate::backend::dial::Stream;
use crate::backend::process;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, copy, duplex, split};
use tokio::process::ChildStderr;
use tokio::time::timeout;

const ON_ITS_WAY: usize = 64 * 1024;
const FAREWELL: Duration = Duration::from_secs(2);

/// Spawns `command` through a shell, as `ssh` does, and returns its stdio as a stream. The process is terminated when
/// the connection closes.
pub(super) fn open(command: &str) -> io::Result<Stream> {
    let (mut child, mut input, mut output, errors) =
        process::spawn_piped(process::command("sh").args(["-c", &format!("exec {command}")]))?;
    let (ours, theirs) = duplex(ON_ITS_WAY);
    let (mut from_us, mut to_us) = split(theirs);
    tell(errors);
    tokio::spawn(async move {
        // The connection ends as soon as either direction does.
        tokio::select! {
            _ = copy(&mut from_us, &mut input) => {}
            _ = copy(&mut output, &mut to_us) => {}
        }
        drop((input, output));
        // The child is killed on drop if it outlives the grace period.
        let _ = timeout(FAREWELL, child.wait()).await;
    });
    Ok(Box::new(ours))
}

/// Forwards the child's stderr to the log, with secrets redacted.
fn tell(errors: ChildStderr) {
    tokio::spawn(async move {
        let mut lines = BufReader::new(errors).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            tracing::info!(line = crate::domain::secret::scrub(&line), "ProxyCommand");
        }
    });
}
