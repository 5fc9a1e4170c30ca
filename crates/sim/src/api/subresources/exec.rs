//! `pods/NAME/exec` over WebSocket. A privileged pod in the host's PID namespace can run commands on its host
//! with `nsenter`. No other program exists in a simulated container.
//!
//! The channels and the final `Status` follow the kubelet's `pkg/kubelet/cri/streaming/remotecommand`.

use axum::response::Response;
use futures::{SinkExt, StreamExt};
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

use super::forward::{frame, reach_kubelet};
use super::upgrade::{Socket, Upgrade};
use crate::api::Api;
use crate::api::request::{Call, Target};
use crate::host::{Output, storage};
use crate::store::resources::PODS;
use crate::{Host, JsonExt, Status};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
/// The maximum number of output bytes per message.
const CHUNK_SIZE: usize = 32 * 1024;
/// The end of a shell command that then reads commands from its input.
const READS_INPUT: &str = "exec /bin/sh";

/// Returns whether the pod's container is still running.
type IsAlive<'a> = &'a (dyn Fn() -> bool + Sync);

/// Upgrades the request to a WebSocket and runs its command.
pub(in crate::api) fn handle(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let pod = api.get_target(target)?;
    let upgrade = Upgrade::accept(call)?;
    let phase = pod["status"]["phase"].text();
    if matches!(phase, "Succeeded" | "Failed") {
        let message = format!("cannot exec into a container in a completed pod; current phase is {phase}");
        return Err(Status::bad_request(message));
    }

    let container = &pod["spec"]["containers"][0];
    let host = api.options.loopbacks.host(reach_kubelet(api, &pod)?);
    let is_running = pod["status"]["containerStatuses"][0]["state"]["running"].is_object();
    let Some(host) = host.filter(|host| is_running && host.machine().power().borrow().is_serving()) else {
        let message =
            format!("unable to upgrade connection: container not found ({:?})", container["name"].text());
        return Err(Status::new(500, "InternalError", message));
    };

    let is_privileged = pod["spec"]["hostPID"] == true && container["securityContext"]["privileged"] == true;
    let command: Vec<String> = call.params("command").map(str::to_owned).collect();
    let store = api.store.clone();
    let name = (target.namespace().to_owned(), target.name().to_owned());
    let is_alive = move || {
        let current = store.get(&PODS, &name.0, &name.1);
        current.is_some_and(|it| {
            it["metadata"]["uid"] == pod["metadata"]["uid"] && it["status"]["phase"] == "Running"
        })
    };

    upgrade.serve(move |mut socket| async move {
        tokio::select! {
            biased;
            _ = run(&mut socket, &host, &command, is_privileged, &is_alive) => {}
            () = host.wait_until_down() => {}
        }
    })
}

/// Runs the command and reports its result. Returns `None` if the connection ends first.
async fn run(
    socket: &mut Socket,
    host: &Host,
    command: &[String],
    is_privileged: bool,
    is_alive: IsAlive<'_>,
) -> Option<()> {
    // The first channel that the server writes to starts with an empty message.
    socket.send(Message::Binary(frame(STDOUT, &[]))).await.ok()?;

    let separator = command.iter().position(|arg| arg == "--");
    let output = match (command.first().map(String::as_str), separator) {
        (Some("nsenter"), Some(separator)) if is_privileged => {
            run_on_host(socket, host, command[separator + 1..].to_vec(), is_alive).await?
        }
        (Some("nsenter"), _) => Output::failure(1, "nsenter: setns(): can't reassociate to namespace 'mnt'"),
        (program, _) => {
            let program = program.unwrap_or_default();
            Output::failure(
                126,
                format!("OCI runtime exec failed: exec: {program:?}: executable file not found in $PATH"),
            )
        }
    };

    if output.drops_connection {
        return None;
    }
    send_output(socket, &output).await?;

    let status = match output.status {
        0 => json!({"metadata": {}, "status": "Success"}),
        code => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
    };
    socket.send(Message::Binary(frame(STATUS, status.to_string().as_bytes()))).await.ok()?;
    socket.send(Message::Close(None)).await.ok()
}

/// Runs `argv` as root. If it ends by starting a shell, that shell runs lines from the input, and ends with
/// the first `{ ... }` group.
async fn run_on_host(
    socket: &mut Socket,
    host: &Host,
    mut argv: Vec<String>,
    is_alive: IsAlive<'_>,
) -> Option<Output> {
    let Some(script) = argv.last_mut().filter(|script| script.ends_with(READS_INPUT)) else {
        return Some(host.run_as_root(&argv).await);
    };
    script.truncate(script.len() - READS_INPUT.len());
    send_output(socket, &host.run_as_root(&argv).await).await?;

    let mut input = Vec::new();
    loop {
        if let [STDIN, data @ ..] = &socket.next().await?.ok()?.into_data()[..] {
            input.extend_from_slice(data);
        }
        if !is_alive() {
            return Some(Output { status: 137, ..Output::default() });
        }

        let text = String::from_utf8_lossy(&input).into_owned();
        if let Some(output) = run_line(host, &text).await {
            if output.drops_connection {
                return None;
            }
            send_output(socket, &output).await?;
            input.clear();
        }

        if let Some(group) = text.strip_prefix("{ ").and_then(|text| text.strip_suffix("}; exit\n")) {
            return run_with_input(socket, host, group).await;
        }

        if let Some(group) =
            text.strip_prefix("{ ").and_then(|text| text.strip_suffix("} </dev/null; exit\n"))
        {
            if host.faults().reboot_lost && group.contains("systemctl reboot") {
                host.update_faults(|faults| faults.reboot_lost = false);
                return None;
            }
            return Some(host.run_as_root(&["sh".to_owned(), "-c".to_owned(), group.to_owned()]).await);
        }
    }
}

/// Runs `input` if it is a complete line that leaves the shell running: an `echo`, or a subshell and the
/// marks of its end.
async fn run_line(host: &Host, input: &str) -> Option<Output> {
    if let Some(text) = input.strip_prefix("echo ").filter(|text| text.ends_with('\n')) {
        return Some(Output::text(text));
    }
    let line = input.strip_prefix("( ")?.strip_suffix(" $? >&2\n")?;
    let (group, marks) = line.rsplit_once(") </dev/null; echo ")?;
    let mark = marks.split(' ').next()?;
    let mut output = host.run_as_root(&["sh".to_owned(), "-c".to_owned(), group.to_owned()]).await;
    output.stdout.extend_from_slice(format!("{mark} {}\n", output.status).as_bytes());
    output.stderr.extend_from_slice(format!("{mark} 0\n").as_bytes());
    Some(output)
}

/// Runs a command line that reads the rest of the input.
async fn run_with_input(socket: &mut Socket, host: &Host, line: &str) -> Option<Output> {
    let length = storage::expected_input(line)?;
    let mut input = Vec::new();
    socket.send(Message::Binary(frame(STDOUT, storage::PROMPT))).await.ok()?;
    while input.len() < length {
        if let [STDIN, data @ ..] = &socket.next().await?.ok()?.into_data()[..] {
            input.extend_from_slice(data);
        }
    }
    Some(host.run_with_input(line, true, input).await)
}

async fn send_output(socket: &mut Socket, output: &Output) -> Option<()> {
    for (channel, data) in [(STDOUT, &output.stdout), (STDERR, &output.stderr)] {
        for chunk in data.chunks(CHUNK_SIZE) {
            socket.send(Message::Binary(frame(channel, chunk))).await.ok()?;
        }
    }
    Some(())
}
