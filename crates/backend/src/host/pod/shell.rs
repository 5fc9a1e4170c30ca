//! Shells in a host pod that run one command after another.
//!
//! Each exec request makes the container runtime start a process, which takes far longer than a typical
//! check. A round of checks has dozens of commands, so they share a few shells, which mark the end of each
//! command's output.

use crate::host::transport::{CommandEnd, OutputChunk, RunningCommand};
use crate::kube::{ExecFrame, ExecStream};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// What a shell prints when it has started, and in response to a liveness probe.
pub(in crate::host) const READY: &str = "pitstop-ready";
/// How many commands run in one pod at the same time.
const MAX_SHELLS: usize = 3;
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The length of a space, an exit status and a newline, at most.
const STATUS_LENGTH: usize = 5;

/// The shells of one pod.
pub(super) struct Shells {
    idle: Mutex<Vec<ExecStream>>,
    slots: Arc<Semaphore>,
}

impl Shells {
    pub(in crate::host) fn new(first: ExecStream) -> Arc<Self> {
        Arc::new(Self { idle: Mutex::new(vec![first]), slots: Arc::new(Semaphore::new(MAX_SHELLS)) })
    }

    /// Starts `line` in an idle shell, or else in the one that `open` starts.
    pub(in crate::host) async fn start(
        self: Arc<Self>,
        line: &str,
        open: impl Future<Output = crate::Result<ExecStream>>,
    ) -> crate::Result<SharedCommand> {
        let slot = self.slots.clone().acquire_owned().await.ok();
        let mut shell = match self.take_idle().await {
            Some(shell) => shell,
            None => open.await?,
        };

        // Output can contain text from anyone, so the mark must not be predictable.
        let mark = format!("pitstop-end-{:016x}", crate::entropy::random::<u64>());
        // The parentheses keep the shell from running a line that arrives incomplete, and from exiting with
        // the command.
        let input = format!("( {line}\n) </dev/null; echo {mark} $?; echo {mark} $? >&2\n");
        shell.write(input.as_bytes()).await;

        let (stdout, stderr, end) = Default::default();
        Ok(SharedCommand { shell: Some(shell), shells: self, _slot: slot, mark, stdout, stderr, end })
    }

    /// Returns an idle shell that still responds, so that no command is sent into a connection that has
    /// broken unnoticed.
    async fn take_idle(&self) -> Option<ExecStream> {
        let mut shell = self.idle.lock().pop()?;
        let ping = async {
            shell.write(format!("echo {READY}\n").as_bytes()).await;
            shell.next().await
        };
        let expected = ExecFrame::Stdout(format!("{READY}\n").into());
        if timeout(PING_TIMEOUT, ping).await == Ok(Some(expected)) {
            return Some(shell);
        }
        // The others have the same route.
        self.idle.lock().clear();
        None
    }
}

/// One output channel of a command, without the line that marks its end.
#[derive(Default)]
struct MarkedOutput {
    /// The last bytes, which may be the start of that line.
    held: Vec<u8>,
    /// The exit status in that line, once it has arrived.
    status: Option<u32>,
}

impl MarkedOutput {
    /// Adds `data`, and returns the bytes that are now known to be the command's.
    fn push(&mut self, data: &[u8], mark: &str) -> Bytes {
        self.held.extend_from_slice(data);
        let earliest = self.held.len().saturating_sub(mark.len() + STATUS_LENGTH);
        let status_at = |at: usize| {
            let rest = self.held[at..].strip_prefix(mark.as_bytes())?.strip_suffix(b"\n")?;
            Some((at, str::from_utf8(rest).ok()?.trim().parse().ok()?))
        };
        let found = (earliest..self.held.len()).find_map(status_at);
        self.status = found.map(|(_, status)| status).or(self.status);
        let rest = self.held.split_off(found.map_or(earliest, |(at, _)| at));
        std::mem::replace(&mut self.held, if found.is_some() { Vec::new() } else { rest }).into()
    }
}

/// A command that is running in a shared shell. If it is dropped before its end, the shell is closed.
pub(super) struct SharedCommand {
    shell: Option<ExecStream>,
    shells: Arc<Shells>,
    _slot: Option<OwnedSemaphorePermit>,
    mark: String,
    stdout: MarkedOutput,
    stderr: MarkedOutput,
    end: CommandEnd,
}

impl RunningCommand for SharedCommand {
    fn next(&mut self) -> BoxFuture<'_, Option<OutputChunk>> {
        Box::pin(async move {
            if let (Some(status), Some(_)) = (self.stdout.status, self.stderr.status) {
                self.end = CommandEnd::from_status(status);
                self.shells.idle.lock().extend(self.shell.take());
            }
            match self.shell.as_mut()?.next().await? {
                ExecFrame::Stdout(data) => Some(OutputChunk::Stdout(self.stdout.push(&data, &self.mark))),
                ExecFrame::Stderr(data) => Some(OutputChunk::Stderr(self.stderr.push(&data, &self.mark))),
                // The shell has ended, so its status is not the command's.
                ExecFrame::Exited(_) | ExecFrame::Failed(_) => None,
            }
        })
    }

    fn end(&self) -> &CommandEnd {
        &self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_exact_wherever_it_is_split() {
        for output in ["", "no newline", "a line\n", "mark\nmark 1 and more text than is held back\n"] {
            let stream = format!("{output}mark 127\n");
            for size in 1..=stream.len() {
                let mut marked = MarkedOutput::default();
                let read: Vec<u8> =
                    stream.as_bytes().chunks(size).flat_map(|it| marked.push(it, "mark")).collect();
                assert_eq!((&read[..], marked.status), (output.as_bytes(), Some(127)), "in chunks of {size}");
            }
        }
    }
}
