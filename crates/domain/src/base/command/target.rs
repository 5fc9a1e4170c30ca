//! The cluster that printed commands must reach.
//!
//! Messages are built deep inside code that has no handle on a cluster, so the target is ambient, like a
//! tracing span. The process has a default. Code that works on another cluster overrides it, such as a run
//! that continues after the console has switched contexts.

use super::quote;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::{Arc, PoisonError, RwLock};

static DEFAULT: RwLock<Option<Arc<CommandTarget>>> = RwLock::new(None);

thread_local! {
    static OVERRIDE: RefCell<Option<Arc<CommandTarget>>> = const { RefCell::new(None) };
}

/// Supplies the kubeconfig of local commands. It contains credentials, so `Debug` must not show it.
pub trait PinnedKubeconfig: std::fmt::Debug + Send + Sync {
    /// Returns a complete kubeconfig whose current context is the target's.
    fn document(&self) -> serde_json::Result<serde_json::Value>;
}

/// How the cluster in use was selected, and what a command without flags would select instead.
#[derive(Debug, Clone, Default)]
pub struct CommandTarget {
    /// The absolute path given with `--kubeconfig`, unless that file would be used anyway.
    pub kubeconfig: Option<String>,
    /// The absolute path given with `--config`. Only pitstop commands repeat it.
    pub config: Option<String>,
    /// The context in use.
    pub context: String,
    /// The kubeconfig's current context, empty if it is unset. `None` if there is no kubeconfig, as in a pod.
    pub current_context: Option<String>,
    /// The names of the kubeconfig's contexts, or `None` if they are unknown.
    pub known_contexts: Option<Vec<String>>,
    /// Flags that replace a part of the context, such as `--cluster`, with their values.
    pub overrides: Vec<(&'static str, String)>,
    /// Where to keep the files that configured commands need.
    pub state_dir: Option<std::path::PathBuf>,
    /// `None` if there is no kubeconfig, as in a pod, or if the target is only for printed commands.
    pub pinned_kubeconfig: Option<Arc<dyn PinnedKubeconfig>>,
    /// Whether the reader is in the console, whose own commands then replace their equivalents.
    pub is_console: bool,
}

impl CommandTarget {
    /// Returns the target that applies to commands built now, on this thread.
    pub fn current() -> Arc<Self> {
        let default = || DEFAULT.read().unwrap_or_else(PoisonError::into_inner).clone();
        OVERRIDE.with_borrow(Clone::clone).or_else(default).unwrap_or_default()
    }

    /// Makes this the target of the whole process. Call it only from entry points; tests share one process.
    pub fn set_default(self: Arc<Self>) {
        *DEFAULT.write().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    /// Overrides the target on this thread until the guard is dropped. In async code, use [`Self::scope`].
    pub fn enter(self: Arc<Self>) -> TargetGuard {
        TargetGuard { previous: OVERRIDE.replace(Some(self)), not_send: PhantomData }
    }

    /// Overrides the target whenever `future` is polled. Tasks that it spawns use the default.
    pub fn scope<F: Future>(self: Arc<Self>, future: F) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        std::future::poll_fn(move |context| {
            let _guard = Arc::clone(&self).enter();
            future.as_mut().poll(context)
        })
    }

    /// Returns the target of advice that only the console shows.
    pub fn for_console(&self) -> Arc<Self> {
        Arc::new(Self { is_console: true, ..self.clone() })
    }

    /// Returns the target of printed commands for another context of the same kubeconfig.
    pub fn for_context(self: Arc<Self>, context: &str) -> Arc<Self> {
        if context == self.context {
            return self;
        }
        Arc::new(Self {
            context: context.to_owned(),
            overrides: Vec::new(),
            pinned_kubeconfig: None,
            ..Self::clone(&self)
        })
    }

    /// Returns a target that specifies its context even if it is the current one, for commands that run much
    /// later.
    pub fn pinned(&self) -> Arc<Self> {
        let current_context = self.current_context.as_ref().map(|_| String::new());
        Arc::new(Self { current_context, ..self.clone() })
    }

    /// Returns the quoted flags that select this target, or an empty string if none are needed.
    pub fn flags(&self) -> String {
        let (mut flags, kubeconfig) = self.flags_for(&["kubectl"]);
        flags.extend(kubeconfig);
        flags.join(" ")
    }

    /// Returns the context flags and the `--kubeconfig` and `--config` flags to add to a command, given the
    /// words of its template.
    pub(super) fn flags_for(&self, template: &[&str]) -> (Vec<String>, Vec<String>) {
        let uses_cluster = match template {
            ["pitstop", "demo" | "sim" | "replay" | "explain", ..] | [] => false,
            [program, ..] => ["pitstop", "kubectl", "virtctl"].contains(program),
        };
        if !uses_cluster || template.contains(&"--kubeconfig") {
            return (Vec::new(), Vec::new());
        }

        let mut context = Vec::new();
        if !template.contains(&"--context") {
            let differs = self.current_context.as_ref().is_some_and(|current| *current != self.context);
            context.extend((differs && !self.context.is_empty()).then(|| flag("--context", &self.context)));
            context.extend(self.overrides.iter().map(|(name, value)| flag(name, value)));
        }

        let needs_config = template.first() == Some(&"pitstop") && !template.contains(&"--config");
        let config = self.config.iter().filter(|_| needs_config).map(|path| flag("--config", path));
        (context, self.kubeconfig.iter().map(|path| flag("--kubeconfig", path)).chain(config).collect())
    }
}

fn flag(name: &str, value: &str) -> String {
    format!("{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quote(value))
}

/// Restores the thread's previous [`CommandTarget`] when dropped.
#[derive(Debug)]
#[must_use = "the target applies only while the guard is alive"]
pub struct TargetGuard {
    previous: Option<Arc<CommandTarget>>,
    not_send: PhantomData<*const ()>,
}

impl Drop for TargetGuard {
    fn drop(&mut self) {
        OVERRIDE.set(self.previous.take());
    }
}
