//! Builds an `ssh` command line that connects to a host with pitstop's SSH settings.

use super::SshClient;
use crate::host::is_host_name;
use crate::{Error, Result};
use pitstop_domain::{FailureKind, NodeRow};
use std::path::Path;

impl SshClient {
    /// Returns the `ssh` command and arguments that open a shell on the node's host.
    ///
    /// Options that are not set in pitstop's configuration are left for `ssh` to resolve.
    pub(in crate::host) fn ssh_command(&self, node: &NodeRow) -> Result<Vec<String>> {
        let target = self.endpoint(node);
        if !is_host_name(&target.host) {
            let args = "invalid address";
            return Err(Error::new(FailureKind::Denied, "log in to", target.label(), args)
                .hint("set its address in ssh.addresses"));
        }

        let options = &self.inner.options;
        let mut args = vec!["ssh".to_owned()];
        match &options.openssh {
            Some(ssh) => {
                args[0] = ssh.program.display().to_string();
                let config = ssh.config.iter().map(|config| config.display().to_string());
                args.extend(config.flat_map(|config| ["-F".to_owned(), config]));
            }
            None => args.extend(["-F".to_owned(), "none".to_owned()]),
        }

        let port = if target.port == 0 { options.port } else { Some(target.port) };
        let mut set = |name: &str, value: &str| args.extend(["-o".to_owned(), format!("{name}={value}")]);
        if let Some(user) = &options.user {
            set("User", user);
        }
        if let Some(port) = port {
            set("Port", &port.to_string());
        }

        for file in &options.identity_files {
            set("IdentityFile", &quote_path(file));
        }
        for file in &options.certificates {
            set("CertificateFile", &quote_path(file));
        }

        match (&options.agent_socket, options.use_agent) {
            (_, false) => set("IdentityAgent", "none"),
            (Some(socket), true) => set("IdentityAgent", &quote_path(socket)),
            (None, true) => {}
        }
        if !options.known_hosts.is_empty() {
            let files: Vec<String> = options.known_hosts.iter().map(|file| quote_path(file)).collect();
            set("UserKnownHostsFile", &files.join(" "));
        }

        // Also trust host keys that the user accepted in the console.
        if let Some(record) = options.accepted_keys_file.as_ref().filter(|file| file.exists()) {
            let default_files = "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2";
            set("GlobalKnownHostsFile", &format!("{default_files} {}", quote_path(record)));
        }
        match options.jump_hosts.as_deref() {
            Some([]) => set("ProxyJump", "none"),
            Some(jump) => set("ProxyJump", &jump.join(",")),
            None => {}
        }

        // Reuse the route of the cached session, if there is one.
        let cached = self.slot(node.name.as_str()).try_lock().ok().and_then(|slot| slot.clone());
        let (destination, host) = match cached {
            Some(session) => session.host.clone(),
            None => first_route(options, &target)?,
        };
        if destination != host {
            set("HostName", &host);
        }
        args.extend(["--".to_owned(), destination]);
        Ok(args)
    }
}

/// Wraps a path in double quotes for use in an `ssh -o` option.
fn quote_path(file: &Path) -> String {
    format!("\"{}\"", file.display())
}

/// Returns the destination and the address that a new connection would try first.
///
/// The console is suspended for the shell, so this may block. It needs a thread because the caller is inside
/// a runtime.
fn first_route(
    options: &crate::host::SshOptions,
    target: &crate::host::HostTarget,
) -> Result<(String, String)> {
    let fail = |reason: String| Error::local("resolve the SSH route to", target.label(), reason);
    let resolve = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| fail(error.to_string()))?;
        runtime.block_on(super::route::resolve_all(options, target))
    };
    let routes = std::thread::scope(|scope| scope.spawn(resolve).join())
        .map_err(|_| fail("internal error".to_owned()))??;
    let route =
        routes.into_iter().find(|route| !route.is_bypass).ok_or_else(|| fail("no route found".to_owned()))?;
    Ok((route.host.destination, route.host.target.host))
}
