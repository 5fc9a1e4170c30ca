//! Starts the console's child processes: node shells and simulations. Runs continue while they execute.

use crate::backend::Hosts;
use crate::backend::host::Via;
use crate::backend::local::CommandKubeconfig;
use crate::domain::CommandTarget;
use crate::domain::base::text::sanitize;
use crate::domain::{Failure, FailureKind, NodeName, NodeRow, Policy, Rehearsal};
use crate::engine::setup::hosts::HostAccess;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// A shell script that runs a command, given as all arguments after the first.
///
/// If the first argument is not empty, the user must type it to confirm. If `ssh` or `kubectl` fails, the
/// script waits for Enter so that the error stays readable.
const WRAPPER_SCRIPT: &str = r#"name=$1
shift
if [ -n "$name" ]; then
  printf 'SSH is not in use. This command creates a privileged pod on the node:\n  %s\nType %s to continue: ' "$*" "$name"
  read -r typed
  [ "$typed" = "$name" ] || exit 0
fi
"$@"
code=$?
if [ $code -eq 255 ] || { [ $code -ne 0 ] && [ "$1" = kubectl ]; }; then
  printf '\nPress Enter to return to pitstop '
  read -r _
fi
exit $code"#;

/// An interactive shell on a node.
pub(super) struct NodeShell {
    pub(super) node: NodeName,
    child: Child,
    kubeconfig: CommandKubeconfig,
}

impl NodeShell {
    /// Starts a shell on `node`, over SSH if it is configured.
    ///
    /// Otherwise uses `kubectl debug`, which creates a pod. That requires confirmation and fails in read-only
    /// mode.
    pub(super) fn start(
        node: &NodeRow,
        hosts: Option<&Hosts>,
        access: &HostAccess,
        policy: &Policy,
        target: &CommandTarget,
    ) -> Result<Self, Failure> {
        let (name, args) = match hosts {
            Some(hosts) => (String::new(), hosts.ssh_command(node)?),
            None if policy.read_only => {
                let args = "this console is read-only, and kubectl debug would create a pod";
                return Err(Failure::new(FailureKind::Denied, args));
            }
            None => {
                let name = if policy.is_protected() { policy.context.clone() } else { node.name.to_string() };
                (name, kubectl_debug_args(node, access, &policy.context))
            }
        };

        let mut command = Command::new("sh");
        command.args(["-c", WRAPPER_SCRIPT, "sh", &name]).args(args).kill_on_drop(true);

        // A `ProxyCommand` gets the user's environment, as it does for pitstop's own SSH connections.
        let kubeconfig = if hosts.is_some() {
            CommandKubeconfig::default()
        } else {
            CommandKubeconfig::attach(&mut command, target)?
        };

        let child = command.spawn();
        let child = child.map_err(|error| Failure::new(FailureKind::Local, format!("sh: {error}")))?;
        Ok(Self { node: node.name.clone(), child, kubeconfig })
    }

    /// Waits for the shell to exit. This method is cancel safe.
    pub(super) async fn wait(&mut self) -> Result<(), Failure> {
        let result = self.child.wait().await;
        self.kubeconfig.release().await;

        match result {
            // ssh exits with 255 on its own errors. Any other status comes from the user's last command.
            Ok(status) if status.code() != Some(255) => Ok(()),
            Ok(_) => Err(Failure::new(FailureKind::Unreachable, "ssh exited with status 255")),
            Err(error) => Err(Failure::new(FailureKind::Local, error.to_string())),
        }
    }
}

/// Runs this executable with the given arguments and parses its JSON output as a simulation result.
pub(super) async fn run_rehearsal(global_args: &[String], args: &[String]) -> Result<Rehearsal, Failure> {
    let fail = |error: &dyn std::fmt::Display| {
        Failure::new(FailureKind::Local, format!("simulation failed: {error}"))
    };
    let program = std::env::current_exe().map_err(|error| fail(&error))?;
    let mut command = Command::new(program);
    command.args(global_args).args(args).args(["-o", "json"]).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| fail(&error))?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        fail(&sanitize(stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or("no result")))
    })
}

fn kubectl_debug_args(node: &NodeRow, access: &HostAccess, context: &str) -> Vec<String> {
    let mut args = vec!["kubectl".to_owned()];
    if !context.is_empty() {
        args.push(format!("--context={context}"));
    }
    if access.via == Via::Pod {
        args.push(format!("--namespace={}", access.pod.namespace));
    }
    let image = format!("--image={}", access.pod.image);
    args.extend(["debug", "-it", &image, "--profile=sysadmin"].map(str::to_owned));
    args.extend([format!("node/{}", node.name), "--".to_owned()]);
    args.extend(["chroot", "/host", "sh"].map(str::to_owned));
    args
}
