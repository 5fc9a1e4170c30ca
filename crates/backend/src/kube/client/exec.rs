//! Runs a command in a host pod over a WebSocket, in which the first byte of each message is its channel.

use super::api_error;
use super::request::{ApiRequest, core_path};
use crate::Result;
use crate::kube::Cluster;
use crate::kube::own::host_pod::CONTAINER;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Sink, SinkExt as _, StreamExt as _};
use pitstop_domain::PodKey;
use serde_json::Value;
use std::future::ready;
use std::pin::Pin;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
/// The channel of the final `Status` object.
const STATUS: u8 = 3;

/// A message from a running command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExecFrame {
    Stdout(Bytes),
    Stderr(Bytes),
    Exited(u32),
    /// The API server, the kubelet or the container runtime failed, so the command's result is unknown.
    Failed(String),
}

/// The input and output of a running command. Dropping it closes the connection.
pub(crate) struct ExecStream {
    input: Pin<Box<dyn Sink<Vec<u8>, Error = ()> + Send>>,
    output: BoxStream<'static, ExecFrame>,
}

impl ExecStream {
    /// Writes to the command's standard input. A broken connection shows in `next`.
    pub(crate) async fn write(&mut self, data: &[u8]) {
        let _ = self.input.send([&[STDIN][..], data].concat()).await;
    }

    /// Separates the command's standard input, so that it can be written while the output is read.
    pub(crate) fn take_input(&mut self) -> Pin<Box<dyn Sink<Vec<u8>, Error = ()> + Send>> {
        let closed = futures::sink::drain::<Vec<u8>>().sink_map_err(drop);
        let input = std::mem::replace(&mut self.input, Box::pin(closed));
        Box::pin(input.with(|data: Vec<u8>| ready(Ok::<_, ()>([&[STDIN][..], &data[..]].concat()))))
    }

    /// Returns the next message, or `None` if the connection is closed.
    pub(crate) async fn next(&mut self) -> Option<ExecFrame> {
        self.output.next().await
    }
}

impl Cluster {
    /// Starts `argv` in a host pod, through the currently preferred API server.
    ///
    /// With `reconnects`, uses a new connection, which a load balancer may route to another API server.
    pub(crate) async fn exec(&self, pod: &PodKey, argv: &[&str], reconnects: bool) -> Result<ExecStream> {
        let request =
            ApiRequest::get("run a command in", pod, core_path(&pod.namespace, &["pods", &pod.name, "exec"]));
        let request =
            ["stdin", "stdout", "stderr"].iter().fold(request, |request, name| request.query(name, "true"));
        let request = argv.iter().fold(request, |request, arg| request.query("command", arg));
        let request = request.query("container", CONTAINER);
        let route = self.inner.routes.current();
        let (shared, _) = route.client().await?;
        let client = if reconnects { route.fresh_client().await.unwrap_or(shared) } else { shared };

        let mut upgrade = request.to_http()?.map(|_| Vec::new());
        upgrade.headers_mut().remove(http::header::ACCEPT);
        let connection = client.connect(upgrade).await.map_err(|error| match &error {
            ::kube::Error::Api(status) => {
                let body = serde_json::to_vec(&**status).unwrap_or_default();
                api_error::from_response(&request, status.code, None, &body, &self.inner.identity)
            }
            other => request.unexpected(api_error::format_chain(other)),
        })?;

        let (input, output) = connection.into_stream().split();
        let input = input.sink_map_err(drop).with(|data: Vec<u8>| ready(Ok::<_, ()>(data.into())));
        let output = output.take_while(|message| ready(message.is_ok())).filter_map(|message| {
            let message = message.ok().filter(|message| !message.is_close() && !message.is_ping());
            ready(message.and_then(|message| parse_frame(&message.into_data())))
        });
        Ok(ExecStream { input: Box::pin(input), output: output.boxed() })
    }
}

/// Parses a message. Returns `None` for the empty one that opens a channel.
fn parse_frame(message: &Bytes) -> Option<ExecFrame> {
    match &message[..] {
        [STDOUT, _, ..] => Some(ExecFrame::Stdout(message.slice(1..))),
        [STDERR, _, ..] => Some(ExecFrame::Stderr(message.slice(1..))),
        [STATUS, _, ..] => Some(parse_status(&serde_json::from_slice(&message[1..]).unwrap_or_default())),
        _ => None,
    }
}

fn parse_status(status: &Value) -> ExecFrame {
    if status["status"] == "Success" {
        return ExecFrame::Exited(0);
    }
    let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
    let code = causes.find(|cause| cause["reason"] == "ExitCode");
    match code.and_then(|cause| cause["message"].as_str()?.parse().ok()) {
        Some(code) => ExecFrame::Exited(code),
        None => ExecFrame::Failed(status["message"].as_str().unwrap_or("no exit status").to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exit_code_or_success_counts_as_an_exit() {
        let status = |json: &str| parse_frame(&Bytes::from(format!("\x03{json}")));
        assert_eq!(status(r#"{"metadata":{},"status":"Success"}"#), Some(ExecFrame::Exited(0)));
        let failed = r#"{"status":"Failure","details":{"causes":[{"reason":"ExitCode","message":"3"}]}}"#;
        assert_eq!(status(failed), Some(ExecFrame::Exited(3)));
        let broken = r#"{"status":"Failure","message":"error dialing backend","code":500}"#;
        assert_eq!(status(broken), Some(ExecFrame::Failed("error dialing backend".into())));
        assert!(matches!(status("{\"status\":\"Succ"), Some(ExecFrame::Failed(_))));
        assert_eq!(status(""), None);
    }
}
