//! Keeps a restore recipe from being run against an etcd that still has quorum.

use crate::base::command::CommandTarget;
use crate::cmd;

/// Ends the shell that is running the recipe.
///
/// An interactive shell is replaced instead. That keeps the error on the screen, and discards pasted lines
/// that a parent shell would otherwise read.
const STOP: &str = "{ case $- in *i*) exec sh -c 'echo Recipe stopped. Ctrl-C closes this shell.; cat >/dev/null; exit 1';; esac; exit 1; }";

/// Returns the first line of a recipe. When it is run, it stops the recipe unless etcd has lost quorum.
///
/// `config` is the configuration file that was specified, if any; it determines how etcd is reached.
pub fn quorum_guard(config: Option<&str>) -> String {
    // A runbook is used long after it was printed, when another context may be current.
    let _target = CommandTarget::current().pinned().enter();
    let check = match config {
        Some(path) => cmd!("pitstop plan restore --require-quorum-lost --config {}", path),
        None => cmd!("pitstop plan restore --require-quorum-lost"),
    };
    format!("{check} || {STOP}")
}

/// Returns the warning for a recipe that is printed while etcd has quorum. `unreachable` is the node of a
/// member that is down.
pub fn quorum_warning(unreachable: Option<&str>, is_guarded: bool) -> String {
    if !is_guarded {
        return "warning: etcd has quorum, and --despite-quorum removed the check that stops this procedure"
            .to_owned();
    }
    format!(
        "warning: etcd has quorum; do not restore now. While it has quorum, the first command fails and exits the \
         shell (--despite-quorum omits this check). To replace a lost control-plane node, run {}",
        cmd!("pitstop replace {}", unreachable.unwrap_or("NODE"))
    )
}
