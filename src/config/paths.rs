//! Locates the configuration file and state directory, and identifies the current user.

use crate::backend::user::current_username;
use std::path::{Path, PathBuf};

fn env_path(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Returns `$HOME`, falling back to the user's home directory in the system database.
fn home_dir() -> Option<PathBuf> {
    std::env::home_dir().filter(|path| !path.as_os_str().is_empty())
}

/// Returns `$XDG_CONFIG_HOME/pitstop/config.toml`, falling back to `~/.config/pitstop/config.toml`.
pub fn config_path() -> Option<PathBuf> {
    let base = env_path("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    Some(base.or_else(|| Some(home_dir()?.join(".config")))?.join("pitstop/config.toml"))
}

/// Returns `$XDG_STATE_HOME/pitstop`, falling back to `~/.local/state/pitstop` and then to `./.pitstop`.
pub fn state_dir() -> PathBuf {
    let base = env_path("XDG_STATE_HOME").filter(|path| path.is_absolute());
    base.or_else(|| Some(home_dir()?.join(".local/state")))
        .map_or_else(|| PathBuf::from(".pitstop"), |base| base.join("pitstop"))
}

/// Returns the `user@host` identity that is recorded on nodes and in the maintenance Lease.
pub fn holder_identity() -> String {
    let user = ["PITSTOP_USER", "USER", "LOGNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
        .unwrap_or_else(current_username);
    let system = rustix::system::uname();
    let host = system.nodename().to_str().ok().filter(|name| !name.is_empty()).unwrap_or("unknown");
    crate::domain::base::text::sanitize(&format!("{user}@{host}"))
}

/// Expands a leading `~` in `path`, or resolves it against `base` if it is relative.
pub fn resolve_path(path: &Path, base: &Path) -> PathBuf {
    match (path.strip_prefix("~"), home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => base.join(path),
    }
}
