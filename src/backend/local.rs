//! Runs local commands without a shell, streaming their output line by line and enforcing a timeout.

use super::error::Error;
use super::process;
use crate::domain::report::FailureKind;
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use futures::FutureExt;
use futures::future::FusedFuture;
use rustix::process::{Pid, Signal, kill_process_group};
use std::pin::{Pin, pin};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::Child;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

const MOST_LINE: u64 = 4096;
const MOST_SECRET: u64 = 4096;
/// How long a command has to exit after SIGTERM before it is killed.
const TO_END: Duration = Duration::from_secs(15);
/// How long to keep reading output after a command has exited.
const REST: Duration = Duration::from_secs(2);

/// Replaces `{node}` and `{address}` in each argument of a command template. Arguments are never split.
///
/// Fails if the template is empty or a substituted value is not a valid host name, which rules out values that look
/// like options.
pub fn fill(template: &[String], node: &str, address: Option<&str>) -> Result<Vec<String>, Error> {
    let refuse = |what: &str| Error::new(FailureKind::Denied, "fill in the command for", node, what);
    if template.is_empty() {
        return Err(refuse("the command is empty"));
    }
    let address = address.unwrap_or_default();
    let wants = |token: &str| template.iter().any(|word| word.contains(token));
    let is_plain = |text: &str| super::host::is_host_name(text);
    if wants("{node}") && !is_plain(node) {
        return Err(refuse("the node's name is not a valid host name"));
    }
    if wants("{address}") && !is_plain(address) {
        return Err(refuse("the node has no address that a host can have"));
    }
    let fill = |word: &String| word.replace("{node}", node).replace("{address}", address);
    Ok(template.iter().map(fill).collect())
}

/// Runs a command to completion and returns its exit code. Sanitized lines from stdout and stderr are sent to
/// `output_tx` as they arrive.
///
/// If the timeout expires or the future is dropped, the process group receives SIGTERM, which lets a provisioner record
/// what it has created. After a timeout, a command that still does not exit is killed. `limit` is called again when it
/// expires, because it may have been extended.
pub async fn run(
    argv: &[String],
    limit: impl Fn() -> Duration + Send,
    tell: mpsc::Sender<String>,
) -> Result<i32, Error> {
    let (program, mut command) = process::from_argv(argv)?;
    let fail = |kind, why: String| Error::new(kind, "run", program, why);
    // `ProcessGroup` sends SIGTERM on drop instead
    let mut child = command
        .kill_on_drop(false)
        .process_group(0)
        .spawn()
        .map_err(|error| fail(FailureKind::Local, error.to_string()))?;
    let mut group = ProcessGroup::of(&child);
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(fail(FailureKind::Unexpected, "its output cannot be read".to_owned()));
    };
    let mut reading = pin!(pass_on(out, err, tell).fuse());
    let on_time = tokio::select! {
        ended = end_of(&mut child, reading.as_mut()) => Some(ended),
        () = passed(limit) => None,
    };
    if on_time.is_none() {
        group.signal(Signal::TERM);
        if timeout(TO_END, end_of(&mut child, reading.as_mut())).await.is_err() {
            group.signal(Signal::KILL);
        }
    }
    group.forget();
    if !reading.is_terminated() {
        // A background process may still hold the output pipes open.
        let _ = timeout(REST, reading).await;
    }
    let Some(ended) = on_time else {
        let words = "it took too long and was stopped; its result is unknown";
        return Err(fail(FailureKind::Timeout, words.to_owned()));
    };
    let status = ended.map_err(|error| fail(FailureKind::Local, error.to_string()))?;
    status.code().ok_or_else(|| {
        fail(FailureKind::Timeout, "it was stopped by a signal; its result is unknown".to_owned())
    })
}

/// The number of trailing output lines that `run_check` keeps.
const LINES: usize = 5;

/// Runs a read-only check command and returns its exit code and last non-empty lines, with secrets redacted.
pub async fn ask(argv: &[String], limit: Duration) -> Result<(i32, Vec<String>), Error> {
    let (tell, mut told) = mpsc::channel::<String>(64);
    let listen = async {
        let mut lines = Vec::new();
        while let Some(line) = told.recv().await {
            if !line.trim().is_empty() {
                lines.push(scrub(&line));
            }
            if lines.len() > LINES {
                lines.remove(0);
            }
        }
        lines
    };
    let (status, lines) = futures::join!(run(argv, || limit, tell), listen);
    status.map(|status| (status, lines))
}

/// Waits for `child` to exit while reading its output, so that it cannot block on a full pipe.
async fn end_of(
    child: &mut Child,
    mut reading: Pin<&mut (impl FusedFuture<Output = ()> + Send)>,
) -> std::io::Result<ExitStatus> {
    loop {
        tokio::select! {
            ended = child.wait() => return ended,
            () = &mut reading, if !reading.is_terminated() => {}
        }
    }
}

/// Completes once `limit` has elapsed, re-reading it after each sleep in case it was extended.
async fn passed(limit: impl Fn() -> Duration) {
    let began = Instant::now();
    loop {
        let left = limit().saturating_sub(began.elapsed());
        if left.is_zero() {
            return;
        }
        sleep(left).await;
    }
}

async fn pass_on(out: impl AsyncRead + Unpin, err: impl AsyncRead + Unpin, tell: mpsc::Sender<String>) {
    let (mut out, mut err) = (OutputLines::new(out), OutputLines::new(err));
    while !(out.is_over && err.is_over) {
        let line = tokio::select! {
            line = out.next(), if !out.is_over => line,
            line = err.next(), if !err.is_over => line,
        };
        if let Some(line) = line {
            // Keep reading even if the receiver was dropped.
            let _ = tell.send(line).await;
        }
    }
}

/// A guard that sends SIGTERM to a command's process group when dropped.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn of(child: &Child) -> Self {
        Self(child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)))
    }

    fn signal(&self, signal: Signal) {
        if let Some(id) = self.0 {
            // An error means that the group has no processes left.
            let _ = kill_process_group(id, signal);
        }
    }

    /// Disarms the guard, so that background processes started by the command keep running.
    fn forget(&mut self) {
        self.0 = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
    }
}

/// A reader of sanitized lines. Trailing output without a newline counts as a line.
struct OutputLines<R> {
    from: BufReader<R>,
    held: Vec<u8>,
    is_over: bool,
}

impl<R: AsyncRead + Unpin> OutputLines<R> {
    fn new(from: R) -> Self {
        Self { from: BufReader::new(from), held: Vec::new(), is_over: false }
    }

    /// Returns the next line, or `None` at the end of the stream.
    ///
    /// This method is cancel safe: a partially read line stays buffered.
    async fn next(&mut self) -> Option<String> {
        loop {
            let room = MOST_LINE.saturating_sub(self.held.len() as u64).max(1);
            let read = (&mut self.from).take(room).read_until(b'\n', &mut self.held).await;
            self.is_over = !matches!(read, Ok(count) if count > 0);
            let is_line = self.held.ends_with(b"\n") || self.held.len() as u64 >= MOST_LINE;
            if is_line || (self.is_over && !self.held.is_empty()) {
                let line = clean(String::from_utf8_lossy(&self.held).trim_end());
                self.held.clear();
                return Some(line);
            }
            if self.is_over {
                return None;
            }
        }
    }
}

/// Runs a command and returns the first line of its output as a secret. The output never appears in an error.
pub async fn secret(argv: &[String], limit: Duration) -> Result<Zeroizing<String>, Error> {
    let (program, mut command) = process::from_argv(argv)?;
    let fail = |kind, why: String| Error::new(kind, "get a password from", program, why);
    let mut child =
        command.stderr(Stdio::null()).spawn().map_err(|error| fail(FailureKind::Local, error.to_string()))?;
    let Some(out) = child.stdout.take() else {
        return Err(fail(FailureKind::Unexpected, "its output cannot be read".to_owned()));
    };
    let work = async {
        let mut text = Zeroizing::new(String::with_capacity(usize::try_from(MOST_SECRET).unwrap_or(0)));
        out.take(MOST_SECRET).read_to_string(&mut text).await?;
        Ok::<_, std::io::Error>((text, child.wait().await?))
    };
    match tokio::time::timeout(limit, work).await {
        Ok(Ok((text, status))) if status.success() => {
            let line = text.lines().next().unwrap_or_default();
            if line.is_empty() {
                return Err(fail(FailureKind::Local, "it printed nothing".to_owned()));
            }
            Ok(Zeroizing::new(line.to_owned()))
        }
        Ok(Ok((_, status))) => Err(fail(FailureKind::Local, format!("it failed ({status})"))),
        Ok(Err(error)) => Err(fail(FailureKind::Local, error.to_string())),
        Err(_) => Err(fail(FailureKind::Timeout, format!("it took longer than {} s", limit.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argv(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn each_word_of_a_template_stays_one_word() {
        let template = argv(&["talosctl", "reboot", "-n", "{address}", "--why={node} down"]);
        let filled = fill(&template, "cp-1", Some("10.0.0.1")).expect("filled");
        assert_eq!(filled, ["talosctl", "reboot", "-n", "10.0.0.1", "--why=cp-1 down"]);
        for (name, address) in
            [("-x", "10.0.0.1"), ("cp-1", "$(reboot)"), ("cp-1", "--all"), ("a b", "10.0.0.1")]
        {
            let refused = fill(&template, name, Some(address)).expect_err(name);
            assert_eq!(refused.kind, FailureKind::Denied);
        }
    }

    #[tokio::test]
    async fn output_is_told_line_by_line_and_cleaned() {
        let (tell, mut told) = mpsc::channel(8);
        let script = "printf 'one\\n\\033[31mtwo'; printf 'three\\n' >&2; exit 3";
        let status = run(&argv(&["sh", "-c", script]), || Duration::from_secs(10), tell.clone()).await;
        let mut lines: Vec<String> = std::iter::from_fn(|| told.try_recv().ok()).collect();
        lines.sort();
        assert_eq!((status.expect("ended"), lines), (3, vec!["one".into(), "three".into(), "two".into()]));
        let late = run(&argv(&["sleep", "60"]), || Duration::from_millis(50), tell.clone()).await;
        assert_eq!(late.expect_err("late").kind, FailureKind::Timeout);
        let none = run(&argv(&["/no/such/program"]), || Duration::from_secs(1), tell).await;
        assert_eq!(none.expect_err("none").kind, FailureKind::Local);
    }

    #[tokio::test]
    async fn a_program_may_finish_its_work_when_it_is_ended_and_leave_others_behind() {
        let (tell, mut told) = mpsc::channel(8);
        let script = "trap 'echo saved; exit 0' TERM; sleep 60 & wait";
        let late = run(&argv(&["sh", "-c", script]), || Duration::from_millis(300), tell.clone()).await;
        assert_eq!(late.expect_err("late").kind, FailureKind::Timeout);
        assert_eq!(told.recv().await.as_deref(), Some("saved"));
        // A background child that holds the output open does not delay the result.
        let left = run(&argv(&["sh", "-c", "sleep 20 & exit 0"]), || Duration::from_secs(15), tell).await;
        assert_eq!(left.expect("ended"), 0);
    }

    #[tokio::test]
    async fn a_secret_is_the_first_line_and_in_no_error() {
        let limit = Duration::from_secs(10);
        let got = secret(&argv(&["printf", "PLANTED\\nmore"]), limit).await.expect("a secret");
        assert_eq!(got.as_str(), "PLANTED");
        let failed = secret(&argv(&["sh", "-c", "echo PLANTED; exit 1"]), limit).await.expect_err("failed");
        assert!(!format!("{failed:?}").contains("PLANTED"), "{failed}");
    }
}
