//! Reads and saves a user's OIDC tokens in the kubeconfig, which kubectl updates too.
//!
//! As in client-go, the file is changed in place while `FILE.lock` exists, which preserves its owner, mode
//! and links. kubectl fails if it finds that lock, so the lock is never held during a request to the
//! provider.

use super::document;
use super::oidc::{OidcSettings, setting};
use crate::input_file;
use pitstop_domain::base::decode::decode;
use regex::{Captures, Regex};
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The settings key under which the loader stores the path of the user's kubeconfig file.
pub(super) const KUBECONFIG_PATH_KEY: &str = "pitstop/file";
/// The settings key under which the loader stores the user's name.
pub(super) const USER_NAME_KEY: &str = "pitstop/user";
/// How long to wait for another process. A lock file that is older than this is considered abandoned.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The kubeconfig entry that a user's settings were loaded from.
pub(super) struct TokenStore<'a> {
    path: &'a Path,
    loaded: &'a OidcSettings,
}

/// A lock file, which is removed on drop.
struct LockFile(PathBuf);

impl Drop for LockFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!("could not remove {}: {error}", self.0.display());
        }
    }
}

impl<'a> TokenStore<'a> {
    pub(super) fn new(loaded: &'a OidcSettings) -> Self {
        Self { path: Path::new(loaded.get(KUBECONFIG_PATH_KEY).map_or("", String::as_str)), loaded }
    }

    /// Returns the user's current settings, or `None` if they are unreadable or now belong to another
    /// provider.
    pub(super) fn read(&self) -> Option<OidcSettings> {
        self.find_user(&decode(&self.read_bytes().ok()?).ok()?)
    }

    /// Like `read`, but waits for a change in progress.
    pub(super) async fn read_locked(&self) -> Option<OidcSettings> {
        let _lock = self.lock().await;
        self.read()
    }

    /// Waits until no other pitstop process is refreshing tokens from this file, and keeps them waiting until
    /// the result is dropped. This is an advisory lock, so it ends with the process.
    pub(super) async fn exclude_other_refreshes(&self) -> Option<File> {
        let file = self.path.is_file().then(|| File::open(self.path).ok())??;
        let started = Instant::now();
        while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && started.elapsed() < LOCK_TIMEOUT {
            sleep(LOCK_POLL_INTERVAL).await;
        }
        Some(file)
    }

    /// Saves the user's tokens. Comments and formatting are kept if the old values can be replaced in the
    /// text.
    pub(super) async fn save(&self, id_token: &str, refresh_token: &str) -> io::Result<()> {
        let _lock = self.lock().await?;
        let old = decode(&self.read_bytes()?).map_err(io::Error::other)?;
        let user = self.find_user(&old).ok_or_else(|| io::Error::other("the user was changed or removed"))?;
        let tokens = [("id-token", id_token), ("refresh-token", refresh_token)];
        let has_tokens = |text: &String| {
            let saved = self.find_user(text);
            saved.is_some_and(|saved| tokens.iter().all(|(key, new)| setting(&saved, key) == *new))
        };
        let edited = tokens
            .iter()
            .fold(old.clone(), |text, (key, new)| replace_value(text, key, setting(&user, key), new));
        let new = Some(edited).filter(has_tokens).or_else(|| self.rewrite(&old, tokens).filter(has_tokens));
        overwrite(self.path, &new.ok_or_else(|| io::Error::other("the file's structure is not supported"))?)
    }

    /// Reads the file, unless it is a pipe, whose content has already been consumed.
    fn read_bytes(&self) -> io::Result<Vec<u8>> {
        if self.path.is_file() {
            input_file::read(self.path, input_file::KUBECONFIG)
        } else {
            Err(io::Error::other("not a regular file"))
        }
    }

    fn user_name(&self) -> &str {
        self.loaded.get(USER_NAME_KEY).map_or("", String::as_str)
    }

    fn find_user(&self, text: &str) -> Option<OidcSettings> {
        let user =
            document::parse(text).ok()?.auth_infos.into_iter().find(|user| user.name == self.user_name())?;
        let settings = user.auth_info?.auth_provider?.config;
        let is_unchanged = |key| setting(&settings, key) == setting(self.loaded, key);
        (is_unchanged("idp-issuer-url") && is_unchanged("client-id")).then_some(settings)
    }

    /// Serializes the whole document with the new tokens, as kubectl does.
    fn rewrite(&self, text: &str, tokens: [(&str, &str); 2]) -> Option<String> {
        let options = document::yaml_options(DuplicateKeyPolicy::LastWins);
        let mut config: Value = serde_saphyr::from_str_with_options(text, options).ok()?;
        let user = config
            .get_mut("users")?
            .as_array_mut()?
            .iter_mut()
            .find(|user| user["name"] == self.user_name())?;
        let settings = user.pointer_mut("/user/auth-provider/config")?.as_object_mut()?;
        settings.extend(tokens.map(|(key, value)| (key.to_owned(), Value::from(value))));
        let is_json = text.trim_start().starts_with('{');
        if is_json { Some(format!("{config:#}\n")) } else { serde_saphyr::to_string(&config).ok() }
    }

    /// Takes client-go's lock. Returns `None` if the directory is read-only, where no other process can take
    /// it either.
    async fn lock(&self) -> io::Result<Option<LockFile>> {
        let path = self.path.with_added_extension("lock");
        let started = Instant::now();
        loop {
            match File::create_new(&path) {
                Ok(_) => return Ok(Some(LockFile(path))),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(_) => return Ok(None),
            }
            let created = fs::metadata(&path).and_then(|metadata| metadata.modified());
            let age = created.ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
            if age.max(started.elapsed()) >= LOCK_TIMEOUT {
                let message = format!("{} exists; remove it if kubectl is not running", path.display());
                return Err(io::Error::other(message));
            }
            sleep(LOCK_POLL_INTERVAL).await;
        }
    }
}

/// Replaces the value of `key` wherever it is `old`. Other users with the same token share the session.
fn replace_value(text: String, key: &str, old: &str, new: &str) -> String {
    let pattern = format!(r#"({key}["']?\s*:\s*["']?){}(["'\s,}}]|$)"#, regex::escape(old));
    match Regex::new(&pattern) {
        Ok(pattern) if !old.is_empty() => pattern
            .replace_all(&text, |captures: &Captures<'_>| format!("{}{new}{}", &captures[1], &captures[2]))
            .into_owned(),
        _ => text,
    }
}

/// Replaces a file's content in place. Blank lines pad the shorter version, so that the file is valid after
/// every call, even if the disk is full or the process is killed.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let old_length = file.metadata()?.len();
    let old_size = usize::try_from(old_length).map_err(io::Error::other)?;
    file.write_all_at("\n".repeat(text.len().saturating_sub(old_size)).as_bytes(), old_length)?;
    file.write_all_at((text.to_owned() + &"\n".repeat(old_size.saturating_sub(text.len()))).as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    fn kubeconfig(tokens: &str) -> String {
        let user = |name, tokens| {
            format!(
                "- name: {name}\n  user:\n    auth-provider:\n      name: oidc\n      config: {{{tokens}}}\n"
            )
        };
        format!(
            "# a comment\nusers:\n{}{}",
            user("bob", "id-token: b, refresh-token: rb"),
            user("ann", tokens)
        )
    }

    fn settings(path: &Path) -> OidcSettings {
        let entries = [(KUBECONFIG_PATH_KEY, path.to_str().unwrap()), (USER_NAME_KEY, "ann")];
        entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[tokio::test]
    async fn saves_tokens_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let settings = settings(&path);
        let store = TokenStore::new(&settings);
        for (tokens, keeps_comment) in
            [("id-token: 'long-old', refresh-token: r1", true), ("refresh-token: r1", false)]
        {
            fs::write(&path, kubeconfig(tokens)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            let identity = || fs::metadata(&path).map(|file| (file.ino(), file.mode(), file.uid())).unwrap();
            let before = identity();
            store.save("new", "r2").await.unwrap();

            let saved = store.read().unwrap();
            let text = fs::read_to_string(&path).unwrap();
            assert_eq!((setting(&saved, "id-token"), setting(&saved, "refresh-token")), ("new", "r2"));
            assert!(
                text.contains("refresh-token: rb") && text.contains("# a comment") == keeps_comment,
                "{text}"
            );
            assert_eq!((identity(), fs::read_dir(dir.path()).unwrap().count()), (before, 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_write_while_kubectl_holds_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let lock = dir.path().join("config.lock");
        let old = kubeconfig("id-token: old, refresh-token: r1");
        let settings = settings(&path);

        fs::write(&path, &old).unwrap();
        fs::write(&lock, "").unwrap();
        let store = TokenStore::new(&settings);
        assert!(store.save("new", "r2").await.unwrap_err().to_string().contains("config.lock exists"));

        let release = async {
            sleep(Duration::from_secs(2)).await;
            assert_eq!(fs::read_to_string(&path).unwrap(), old);
            fs::remove_file(&lock).unwrap();
        };
        tokio::join!(store.save("new", "r2"), release).0.unwrap();
        assert_eq!(setting(&store.read().unwrap(), "id-token"), "new");
    }
}
