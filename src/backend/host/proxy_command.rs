//! `ProxyCommand`: a program of the operator's whose input and output are the connection, as tunnels of clouds have it.

use crate::backend::dial::Stream;
use crate::backend::process;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, copy, duplex, split};
use tokio::process::ChildStderr;
use tokio::time::timeout;

const ON_ITS_WAY: usize = 64 * 1024;
const FAREWELL: Duration = Duration::from_secs(2);

/// Starts it as `ssh` does, by a shell. It is ended with the connection.
pub(super) fn open(command: &str) -> io::Result<Stream> {
    let (mut child, mut input, mut output, errors) =
        process::spawn_piped(process::command("sh").args(["-c", &format!("exec {command}")]))?;
    let (ours, theirs) = duplex(ON_ITS_WAY);
    let (mut from_us, mut to_us) = split(theirs);
    tell(errors);
    tokio::spawn(async move {
        // whichever side ends first ends the connection
        tokio::select! {
            _ = copy(&mut from_us, &mut input) => {}
            _ = copy(&mut output, &mut to_us) => {}
        }
        drop((input, output));
        // ended by force after that
        let _ = timeout(FAREWELL, child.wait()).await;
    });
    Ok(Box::new(ours))
}

fn tell(errors: ChildStderr) {
    tokio::spawn(async move {
        let mut lines = BufReader::new(errors).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            tracing::info!(line = crate::domain::secret::scrub(&line), "ProxyCommand");
        }
    });
}
