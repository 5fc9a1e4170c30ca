//! Keeps the OIDC tokens of a command's kubeconfig and those of the user's kubeconfig equal.
//!
//! Many providers accept each refresh token only once. If the command's kubectl saved the next one only to
//! its temporary file, the user and the run would be logged out.

use super::oidc::{OidcSettings, setting};
use super::token_store::{KUBECONFIG_PATH_KEY, TokenStore};
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Shorter than the time that a refresh waits for kubectl to save its tokens.
const INTERVAL: Duration = Duration::from_millis(200);

/// A task that passes renewed tokens on, in both directions.
pub(crate) struct TokenRelay {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl TokenRelay {
    /// Starts the relay for `document`, which is stored at `copy`. Returns `None` if it has no OIDC user.
    pub(crate) fn start(document: &Value, copy: &Path) -> Option<Self> {
        let entries = document["users"].as_array()?;
        let mut users: Vec<User> = entries.iter().filter_map(|entry| User::new(entry, copy)).collect();
        if users.is_empty() {
            return None;
        }

        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut is_last_round = false;
            while !is_last_round {
                is_last_round = tokio::time::timeout(INTERVAL, stopped.cancelled()).await.is_ok();
                for user in &mut users {
                    user.copy.pass_on(&user.original, &mut user.tokens).await;
                    user.original.pass_on(&user.copy, &mut user.tokens).await;
                }
            }
        });
        Some(Self { stop, task: AbortOnDropHandle::new(task) })
    }

    /// Passes on what the command saved last.
    pub(crate) async fn finish(self) {
        self.stop.cancel();
        drop(self.task.await);
    }
}

#[derive(PartialEq)]
struct Tokens {
    id: String,
    refresh: String,
}

impl Tokens {
    fn of(settings: &OidcSettings) -> Self {
        Self {
            id: setting(settings, "id-token").to_owned(),
            refresh: setting(settings, "refresh-token").to_owned(),
        }
    }
}

struct User {
    original: Entry,
    copy: Entry,
    /// The tokens that both files last had.
    tokens: Tokens,
}

impl User {
    fn new(entry: &Value, copy: &Path) -> Option<Self> {
        let provider = entry.pointer("/user/auth-provider").filter(|provider| provider["name"] == "oidc")?;
        let original: OidcSettings = serde_json::from_value(provider["config"].clone()).ok()?;
        let mut copied = original.clone();
        copied.insert(KUBECONFIG_PATH_KEY.to_owned(), copy.display().to_string());

        Some(Self {
            tokens: Tokens::of(&original),
            original: Entry { settings: original, modified: None },
            copy: Entry { settings: copied, modified: None },
        })
    }
}

/// A user's entry in one file.
struct Entry {
    settings: OidcSettings,
    /// The file's modification time when it was last read.
    modified: Option<SystemTime>,
}

impl Entry {
    /// Saves this file's tokens to `other` if they differ from the `shared` ones.
    async fn pass_on(&mut self, other: &Self, shared: &mut Tokens) {
        let file = std::fs::metadata(setting(&self.settings, KUBECONFIG_PATH_KEY));
        let modified = file.and_then(|file| file.modified()).ok();
        if modified == self.modified {
            return;
        }

        // Taking the lock could make kubectl fail. A half-written file is read again in the next round.
        let Some(current) = TokenStore::new(&self.settings).read() else { return };
        self.modified = modified;
        let tokens = Tokens::of(&current);
        if tokens == *shared {
            return;
        }

        match TokenStore::new(&other.settings).save(&tokens.id, &tokens.refresh).await {
            Ok(()) => *shared = tokens,
            Err(error) => tracing::warn!("could not share renewed OIDC tokens with a command: {error}"),
        }
    }
}
