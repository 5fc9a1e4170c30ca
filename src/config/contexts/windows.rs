//! Finds a general maintenance window that widens those of a narrower set of contexts.

use super::super::probe::matches_context;
use super::super::{Config, WindowConfig};
use super::{FALLBACK, Specificity, glob_selects};
use crate::domain::Stamp;
use crate::domain::base::text::join;
use crate::domain::run::window::{Window, Windows};

/// A window that applies to the context, and how narrowly it selects that context.
struct ScopedWindow<'a> {
    window: &'a Window,
    scope: Specificity,
}

impl<'a> ScopedWindow<'a> {
    fn new(config: &'a WindowConfig, table: &str, context: &str) -> Option<Self> {
        let globs = config.contexts.iter().filter(|glob| glob_selects(glob, context));
        let scope =
            globs.map(|glob| Specificity::of(glob, context)).fold(Specificity::of(table, context), Ord::max);
        matches_context(&config.contexts, context).then_some(Self { window: &config.window, scope })
    }
}

impl Config {
    /// Returns a warning for each window that is open while the most specific ones of `context` are closed.
    pub(super) fn widening_windows(&self, context: &str, now: Stamp) -> Vec<String> {
        let mut all: Vec<_> =
            self.window.iter().filter_map(|it| ScopedWindow::new(it, FALLBACK, context)).collect();
        if let Some(table) = self.table_name(context) {
            all.extend(
                self.cluster[table].window.iter().filter_map(|it| ScopedWindow::new(it, table, context)),
            );
        }

        let narrowest = all.iter().map(|it| it.scope).max();
        let (own, general): (Vec<_>, Vec<_>) = all.iter().partition(|it| Some(it.scope) == narrowest);
        let own = Windows(own.iter().map(|it| it.window.clone()).collect());
        let summary = join(own.0.iter().map(Window::summary), " and ");

        let describe = |wider: &ScopedWindow<'_>| {
            format!(
                "the general window {} widens {summary} of {context}, because one open window is enough; \
                 limit the general one with contexts",
                wider.window.summary()
            )
        };
        general.into_iter().filter(|it| !own.cover(it.window, now)).map(describe).collect()
    }
}
