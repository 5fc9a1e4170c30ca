//! The pod transport, which runs each command through `pods/exec` in a privileged pod on the node.
//!
//! The exec request only starts a shell on the host, which announces itself and then reads the command from
//! its input. A failure before the announcement therefore means that nothing ran, and commands stay out of
//! the API server's audit log, where their arguments could reveal secrets.

pub(super) mod shell;

use super::ssh::route;
use super::transport::{CommandEnd, HostTransport, OutputChunk, RunningCommand, Started, StartedWithInput};
use super::{HostTarget, split_address};
use crate::kube::{ExecFrame, ExecStream};
use crate::{Cluster, Error, Result, Stream};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pitstop_domain::{FailureKind, NodeName, NodeRow, PodKey};
use shell::{READY, Shells};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const OP: &str = "run a command on";
/// Starts the host's own shell. The pod already shares the host's PID, network and UTS namespaces. Paths are
/// absolute because some builds of `busybox` would otherwise run their own applet of that name.
const SHELL: [&str; 12] = [
    "nsenter",
    "-t",
    "1",
    "-m",
    "--",
    "/usr/bin/env",
    "-i",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin:/snap/bin",
    "HOME=/root",
    "/bin/sh",
    "-c",
    "echo pitstop-ready; exec /bin/sh",
];
/// The timeouts of successive attempts to start the shell.
const ATTEMPT_TIMEOUTS: [Duration; 3] =
    [Duration::from_secs(8), Duration::from_secs(8), Duration::from_secs(15)];
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The host pods that this process can use. Runs create and delete them. Clones share the list.
#[derive(Clone)]
pub struct HostPods {
    cluster: Cluster,
    attached: Arc<Mutex<Vec<AttachedPod>>>,
}

struct AttachedPod {
    node: NodeName,
    pod: PodKey,
    since: Instant,
    shells: Arc<Shells>,
}

impl HostPods {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, attached: Arc::default() }
    }

    /// Verifies that `pod` can start a shell on the host of `node`, and then uses it for that node's
    /// commands.
    pub async fn attach(&self, node: &NodeName, pod: PodKey) -> Result<()> {
        let shells = Shells::new(self.open_shell(node, &pod).await?);
        self.attached.lock().push(AttachedPod { node: node.clone(), pod, since: Instant::now(), shells });
        Ok(())
    }

    /// Stops using the pod with this name.
    pub fn detach(&self, name: &str) {
        self.attached.lock().retain(|attached| attached.pod.name.as_str() != name);
    }

    /// Returns the attached pod with this name and how long ago it was attached.
    pub fn find(&self, name: &str) -> Option<(PodKey, Duration)> {
        let attached = self.attached.lock();
        let found = attached.iter().find(|attached| attached.pod.name.as_str() == name)?;
        Some((found.pod.clone(), found.since.elapsed()))
    }

    /// Returns whether a pod is attached on `node`.
    pub fn has_pod_on(&self, node: &NodeName) -> bool {
        self.pod_on(node).is_ok()
    }

    fn pod_on(&self, node: &NodeName) -> Result<PodKey> {
        self.shells_on(node).map(|(pod, _)| pod)
    }

    fn shells_on(&self, node: &NodeName) -> Result<(PodKey, Arc<Shells>)> {
        let attached = self.attached.lock();
        let found = attached.iter().rfind(|attached| attached.node == *node);
        found.map(|attached| (attached.pod.clone(), attached.shells.clone())).ok_or_else(|| {
            Error::local(OP, node, "it has no host pod; only a run creates one, and only on a Ready node")
        })
    }

    /// Starts a shell on the host. Retrying is safe, because the shell has not received a command yet.
    async fn open_shell(&self, node: &NodeName, pod: &PodKey) -> Result<ExecStream> {
        let mut error = Error::unreachable(OP, node, format!("host pod {pod} is not responding"));
        let mut cause = None;
        for (attempt, limit) in ATTEMPT_TIMEOUTS.into_iter().enumerate() {
            if attempt > 0 {
                sleep(RETRY_DELAY).await;
            }
            match timeout(limit, self.try_open_shell(pod, attempt > 0)).await {
                Ok(Ok(shell)) => return Ok(shell),
                Ok(Err(reason)) => cause = Some(reason),
                Err(_) => {}
            }

            // This request also fails over to another API server and renews expired credentials.
            let status = timeout(limit, self.cluster.fetch_host_pod(&pod.namespace, &pod.name)).await;
            if let Ok(Ok(status)) = status
                && status.is_none_or(|status| status.has_ended)
            {
                let message = format!("host pod {pod} has ended or was deleted");
                return Err(
                    Error::new(FailureKind::NotFound, OP, node, message).hint("retry to start a new one")
                );
            }
        }

        if let Some(cause) = cause {
            error = Error::unreachable(OP, node, format!("cannot start a shell through host pod {pod}"))
                .because(cause);
        }
        Err(error)
    }

    /// Starts the shell and waits until it announces itself. The error is the server's or the shell's
    /// message.
    async fn try_open_shell(&self, pod: &PodKey, is_retry: bool) -> Result<ExecStream, String> {
        let mut shell = self.cluster.exec(pod, &SHELL, is_retry).await.map_err(|error| error.message)?;
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        while !stdout.ends_with(format!("{READY}\n").as_bytes()) {
            let end = match shell.next().await {
                Some(ExecFrame::Stdout(data)) => {
                    stdout.extend_from_slice(&data);
                    continue;
                }
                Some(ExecFrame::Stderr(data)) => {
                    stderr.extend_from_slice(&data);
                    continue;
                }
                Some(ExecFrame::Exited(status)) => format!("exited with status {status}"),
                Some(ExecFrame::Failed(message)) => message,
                None => "connection lost".to_owned(),
            };

            let output = [stdout, stderr].concat();
            let output = String::from_utf8_lossy(&output);
            return Err(output.lines().next().map_or(end, str::to_owned));
        }
        Ok(shell)
    }
}

impl HostTransport for HostPods {
    fn target(&self, node: &NodeRow) -> HostTarget {
        HostTarget::new(node.name.clone(), "host pod".to_owned(), 0)
    }

    fn start<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
        before_send: BoxFuture<'a, Result<()>>,
    ) -> BoxFuture<'a, Started> {
        Box::pin(async move {
            let mut shell = self.open_shell(&target.node, &self.pod_on(&target.node)?).await?;
            before_send.await?;
            // The braces keep the shell from running a line that arrives incomplete. If the write fails, part
            // or all of it may still have arrived, so `next` reports a lost connection.
            shell.write(format!("{{ {line}\n}} </dev/null; exit\n").as_bytes()).await;
            Ok(Box::new(PodCommand { shell, end: CommandEnd::default() }) as Box<dyn RunningCommand>)
        })
    }

    fn start_short<'a>(&'a self, target: &'a HostTarget, line: String) -> BoxFuture<'a, Started> {
        Box::pin(async move {
            let (pod, shells) = self.shells_on(&target.node)?;
            let command = shells.start(&line, self.open_shell(&target.node, &pod)).await?;
            Ok(Box::new(command) as Box<dyn RunningCommand>)
        })
    }

    fn start_with_input<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
    ) -> BoxFuture<'a, StartedWithInput> {
        Box::pin(async move {
            let mut shell = self.open_shell(&target.node, &self.pod_on(&target.node)?).await?;
            shell.write(format!("{{ {line}\n}}; exit\n").as_bytes()).await;
            let input = shell.take_input();
            Ok((Box::new(PodCommand { shell, end: CommandEnd::default() }) as Box<dyn RunningCommand>, input))
        })
    }

    fn tunnel<'a>(&'a self, node: &'a NodeRow, address: &'a str) -> BoxFuture<'a, Result<Stream>> {
        Box::pin(async move {
            let (host, port) = split_address(address, 0);
            if !route::is_loopback(&host) && !node.addresses.contains(&host) {
                return Err(Error::local(
                    "connect to",
                    address,
                    "a host pod reaches only its own node's ports",
                ));
            }
            self.cluster.port_forward(&self.pod_on(&node.name)?, port).await
        })
    }
}

/// A command that is running in a pod's exec session.
struct PodCommand {
    shell: ExecStream,
    end: CommandEnd,
}

impl RunningCommand for PodCommand {
    fn next(&mut self) -> BoxFuture<'_, Option<OutputChunk>> {
        Box::pin(async move {
            match self.shell.next().await? {
                ExecFrame::Stdout(data) => return Some(OutputChunk::Stdout(data)),
                ExecFrame::Stderr(data) => return Some(OutputChunk::Stderr(data)),
                ExecFrame::Exited(status) => self.end = CommandEnd::from_status(status),
                ExecFrame::Failed(_) => {}
            }
            None
        })
    }

    fn end(&self) -> &CommandEnd {
        &self.end
    }
}
