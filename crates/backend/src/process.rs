//! Starts local programs. Every subprocess of the backend is built by [`command`].
//!
//! Arguments go to the program unchanged, without a shell. Other users can read them, so pass secrets in the
//! environment or on standard input. Output is returned raw: the caller must sanitize it and remove secrets
//! before showing it.

use crate::Result;
use std::ffi::OsStr;
use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

const MAX_OUTPUT_MEBIBYTES: u64 = 32;

/// The reason why [`output`] has no output to return.
pub(crate) enum ProcessError {
    /// The program could not be started, or its output could not be read.
    Io(io::Error),
    /// The program did not exit in time and was killed.
    Timeout,
}

/// Builds a command with empty standard input and captured output. The program is killed when its handle is
/// dropped.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Runs a command for at most `limit` and collects its output. A nonzero exit status is not an error.
pub(crate) async fn output(command: &mut Command, limit: Duration) -> Result<Output, ProcessError> {
    let child = command.spawn().map_err(ProcessError::Io)?;
    let finished = tokio::time::timeout(limit, collect_output(child)).await;
    finished.map_err(|_| ProcessError::Timeout)?.map_err(ProcessError::Io)
}

/// Waits for a started [`command`] and collects its output. Endless output is an error, and kills it.
pub(crate) async fn collect_output(mut child: Child) -> io::Result<Output> {
    let (stdout, stderr) =
        futures::try_join!(read_pipe(child.stdout.take()), read_pipe(child.stderr.take()))?;
    Ok(Output { status: child.wait().await?, stdout, stderr })
}

async fn read_pipe(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let Some(pipe) = pipe else { return Ok(bytes) };

    let mut rest = pipe.take(MAX_OUTPUT_MEBIBYTES << 20);
    rest.read_to_end(&mut bytes).await?;
    if rest.limit() == 0 {
        let message = format!(
            "its output exceeds the limit of {MAX_OUTPUT_MEBIBYTES} MiB; check that it is the right command"
        );
        return Err(io::Error::other(message));
    }
    Ok(bytes)
}

/// Starts a [`command`] with a pipe to its standard input, and returns the child with its three pipes.
pub(crate) fn spawn_piped(
    command: &mut Command,
) -> io::Result<(Child, ChildStdin, ChildStdout, ChildStderr)> {
    let mut child = command.stdin(Stdio::piped()).spawn()?;
    match (child.stdin.take(), child.stdout.take(), child.stderr.take()) {
        (Some(input), Some(output), Some(errors)) => Ok((child, input, output, errors)),
        _ => Err(io::Error::other("could not open its stdio pipes")),
    }
}
