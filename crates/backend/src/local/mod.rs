//! Runs local commands without a shell, streaming their output line by line and enforcing a timeout.

mod command;
mod group;
mod kubeconfig;
mod kubeconfig_edits;
mod output;
mod private_dir;
mod run_kubeconfig;

pub(crate) use command::PreparedCommand;
pub use command::{LocalCommand, Subject};
pub use kubeconfig::CommandKubeconfig;
pub use run_kubeconfig::RunKubeconfig;

use crate::{Error, Result};
use group::GRACE_PERIOD;
use output::Output;
use pitstop_domain::FailureKind;
use pitstop_domain::base::secret::redact;
use rustix::process::Signal;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

const MAX_SECRET_BYTES: u64 = 4096;

/// How long to keep reading output after a command has exited.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the advice for a program that was not found, if its name suggests a whole command line in one
/// string.
pub fn advice_for_missing(program: &str) -> Option<&'static str> {
    program
        .contains(char::is_whitespace)
        .then_some("no shell splits a command; give each argument as a separate string")
}

/// Runs a command to completion and returns its exit code. Sanitized lines from stdout and stderr are sent to
/// `output_tx` as they arrive.
///
/// If the timeout expires, the future is dropped or pitstop is killed, the process group receives SIGTERM,
/// which lets a provisioner record what it has created. A command that still does not exit is killed. `limit`
/// is called again when it expires, because it may have been extended.
pub async fn run(
    local: &LocalCommand,
    limit: impl Fn() -> Duration + Send,
    output_tx: mpsc::Sender<String>,
) -> Result<i32> {
    let prepared = local.build()?;
    if let Some(substitute) = crate::substitute::start(&prepared.command) {
        return Ok(substitute.await.status.code().unwrap_or(1));
    }

    let fail = |kind, reason: String| Error::new(kind, "run", local.program(), reason);
    let (mut child, group) = local.spawn(prepared).await?;
    let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(fail(FailureKind::Unexpected, "could not read its output".to_owned()));
    };

    let mut output = Output::new(stdout, stderr, output_tx);
    let outcome = tokio::select! {
        exit_status = wait_for_exit(&mut child, &mut output) => Ok(exit_status),
        () = sleep_until_expired(limit) => {
            Err(fail(FailureKind::Timeout, "timed out and was killed; the result is unknown".to_owned()))
        }
        () = group.wait_for_prompt() => {
            let error = fail(FailureKind::Timeout, "prompted on the terminal and was killed".to_owned());
            Err(error.hint("make it run without a prompt, for example with sudo -n or an SSH agent"))
        }
    };

    if outcome.is_err() {
        group.signal(Signal::TERM);
        group.signal(Signal::CONT);
        if timeout(GRACE_PERIOD, wait_for_exit(&mut child, &mut output)).await.is_err() {
            group.signal(Signal::KILL);
        }
    }

    group.release().await;
    output.finish(OUTPUT_DRAIN_TIMEOUT).await;

    let status = outcome?.map_err(|error| fail(FailureKind::Local, error.to_string()))?;
    status
        .code()
        .ok_or_else(|| fail(FailureKind::Timeout, "killed by a signal; the result is unknown".to_owned()))
}

/// The number of trailing output lines that `run_check` keeps.
const TAIL_LINES: usize = 5;

/// Runs a read-only check command and returns its exit code and last non-empty lines, with secrets redacted.
pub async fn run_check(local: &LocalCommand, limit: Duration) -> Result<(i32, Vec<String>)> {
    let (output_tx, mut output_rx) = mpsc::channel::<String>(64);
    let collect_tail = async {
        let mut lines = Vec::new();
        while let Some(line) = output_rx.recv().await {
            if !line.trim().is_empty() {
                lines.push(redact(&line));
            }
            if lines.len() > TAIL_LINES {
                lines.remove(0);
            }
        }
        lines
    };
    let (status, lines) = futures::join!(run(local, || limit, output_tx), collect_tail);
    status.map(|status| (status, lines))
}

/// Waits for `child` to exit while reading its output, so that it cannot block on a full pipe.
async fn wait_for_exit(
    child: &mut Child,
    output: &mut Output<ChildStdout, ChildStderr>,
) -> std::io::Result<ExitStatus> {
    tokio::select! {
        exit_status = child.wait() => exit_status,
        () = output.forward() => child.wait().await,
    }
}

/// Completes once `limit` has elapsed, re-reading it after each sleep in case it was extended.
async fn sleep_until_expired(limit: impl Fn() -> Duration) {
    let started = Instant::now();
    loop {
        let remaining = limit().saturating_sub(started.elapsed());
        if remaining.is_zero() {
            return;
        }
        sleep(remaining).await;
    }
}

/// Runs a command and returns the first line of its output as a secret. The output never appears in an error.
pub async fn read_secret(local: &LocalCommand, limit: Duration) -> Result<Zeroizing<String>> {
    // It changes nothing, and stays in the process group of pitstop so that a password manager can prompt.
    let PreparedCommand { mut command, mut kubeconfig } = local.build()?;
    let fail = |kind, reason: String| Error::new(kind, "get a password from", local.program(), reason);
    let mut child =
        command.stderr(Stdio::null()).spawn().map_err(|error| fail(FailureKind::Local, error.to_string()))?;
    let Some(stdout) = child.stdout.take() else {
        return Err(fail(FailureKind::Unexpected, "could not read its output".to_owned()));
    };
    let read_output = async {
        let mut text = Zeroizing::new(String::with_capacity(usize::try_from(MAX_SECRET_BYTES).unwrap_or(0)));
        stdout.take(MAX_SECRET_BYTES).read_to_string(&mut text).await?;
        Ok::<_, std::io::Error>((text, child.wait().await?))
    };
    let result = timeout(limit, read_output).await;
    kubeconfig.release().await;

    match result {
        Ok(Ok((text, status))) if status.success() => {
            let line = text.lines().next().unwrap_or_default();
            if line.is_empty() {
                return Err(fail(FailureKind::Local, "no output".to_owned()));
            }
            Ok(Zeroizing::new(line.to_owned()))
        }
        Ok(Ok((_, status))) => Err(fail(FailureKind::Local, format!("command failed ({status})"))),
        Ok(Err(error)) => Err(fail(FailureKind::Local, error.to_string())),
        Err(_) => Err(fail(FailureKind::Timeout, format!("timed out after {}s", limit.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streams_sanitized_output_lines() {
        let (output_tx, mut output_rx) = mpsc::channel(8);
        let script = "printf 'one\\n\\033[31mtwo'; printf 'three\\n' >&2; exit 3";
        let status =
            run(&LocalCommand::plain(&["sh", "-c", script]), || Duration::from_secs(10), output_tx.clone())
                .await;
        let mut lines: Vec<String> = std::iter::from_fn(|| output_rx.try_recv().ok()).collect();
        lines.sort();
        assert_eq!((status.expect("ended"), lines), (3, vec!["one".into(), "three".into(), "two".into()]));

        let timed_out =
            run(&LocalCommand::plain(&["sleep", "60"]), || Duration::from_millis(50), output_tx.clone())
                .await;
        assert_eq!(timed_out.expect_err("late").kind, FailureKind::Timeout);

        let missing =
            run(&LocalCommand::plain(&["/no/such/program"]), || Duration::from_secs(1), output_tx).await;
        assert_eq!(missing.expect_err("none").kind, FailureKind::Local);
    }

    #[tokio::test]
    async fn slow_receiver_gets_the_end_of_the_output() {
        let (output_tx, mut output_rx) = mpsc::channel(1);
        let receive = async {
            let mut lines = Vec::from_iter(output_rx.recv().await);
            sleep(OUTPUT_DRAIN_TIMEOUT + Duration::from_secs(1)).await;
            while let Some(line) = output_rx.recv().await {
                lines.push(line);
            }
            lines
        };

        let command = LocalCommand::plain(&["printf", "1\\n2\\n3\\n4\\nthe cause"]);
        let (status, lines) = futures::join!(run(&command, || Duration::from_secs(30), output_tx), receive);
        assert_eq!(status.expect("ended"), 0);
        assert_eq!(lines, ["1", "2", "3", "4", "the cause"]);
    }

    #[tokio::test]
    async fn terminates_gracefully_and_ignores_background_children() {
        let (output_tx, mut output_rx) = mpsc::channel(8);
        let script = "trap 'echo saved; exit 0' TERM; sleep 60 & wait";
        let timed_out = run(
            &LocalCommand::plain(&["sh", "-c", script]),
            || Duration::from_millis(300),
            output_tx.clone(),
        )
        .await;
        assert_eq!(timed_out.expect_err("late").kind, FailureKind::Timeout);
        assert_eq!(output_rx.recv().await.as_deref(), Some("saved"));

        // A background child that holds the output open does not delay the result.
        let detached = run(
            &LocalCommand::plain(&["sh", "-c", "sleep 20 & exit 0"]),
            || Duration::from_secs(15),
            output_tx,
        )
        .await;
        assert_eq!(detached.expect("ended"), 0);
    }

    #[tokio::test]
    async fn reads_secret_from_first_line_without_leaking_it() {
        let limit = Duration::from_secs(10);
        let password =
            read_secret(&LocalCommand::plain(&["printf", "PLANTED\\nmore"]), limit).await.expect("a secret");
        assert_eq!(password.as_str(), "PLANTED");
        let failed = read_secret(&LocalCommand::plain(&["sh", "-c", "echo PLANTED; exit 1"]), limit)
            .await
            .expect_err("failed");
        assert!(!format!("{failed:?}").contains("PLANTED"), "{failed}");
    }
}
