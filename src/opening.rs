//! Launches the console with options built from the flags, configuration and environment.

use crate::backend::kube::{Entries, KubeOptions, names};
use crate::cli::Global;
use crate::config::{KeyPreset, ThemeName};
use crate::connect::{Environment, backends};
use crate::console::keymap;
use crate::console::model::{Appearance, Setup, Theme};
use crate::console::msg::UnfinishedRun;
use crate::console::shell::{self, ConnectBackends, ConsoleOptions, unfinished_run};
use crate::domain::config::DrainOptions;
use crate::domain::report::Report;
use crate::engine::Backends;
use crate::engine::journal::{Record, list};
use crate::engine::reserved::Reserved;
use crate::headless::{Exit, line};
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// Runs the console until the user quits. `demo` is a label for the header.
pub async fn open(environment: Environment, global: &Global, demo: Option<String>) -> Result<Exit, Report> {
    let env = |name: &str| std::env::var(name).ok();
    let setup = Setup {
        look: look(global, &environment, &env),
        asks_background: theme(global, &environment, &env) == ThemeName::Auto,
        has_mouse: !(global.no_mouse || environment.config.no_mouse),
        preset: preset(global.keys.unwrap_or(environment.config.keys)),
        policy: environment.policy(""),
        drain: DrainOptions::default(),
        holder: crate::config::holder(),
        tells: environment.config.notify.on.clone(),
        tells_after: environment.config.notify.after.0,
        powered: environment.config.cluster.values().flat_map(|one| one.bmc.keys().cloned()).collect(),
        // The demo can reach only its own cluster.
        contexts: match demo {
            Some(_) => Vec::new(),
            None => names(&environment.kube).map(|names| names.contexts).unwrap_or_default(),
        },
        demo,
    };
    // The demo never posts to the webhook.
    let notifier = environment.notifier(setup.demo.is_none())?;
    // Each demo has a fresh cluster, so the leftovers of earlier demos do not apply.
    let unfinished = if setup.demo.is_some() { Vec::new() } else { unfinished(&environment.state_dir) };
    let (state_dir, kubeconfig) = (environment.state_dir.clone(), environment.kube.kubeconfig.clone());
    let environment = Arc::new(environment);
    // Runs survive a reconnect, so PDB reservations are shared across the process.
    let reserved = Reserved::default();
    // Pin the first context so that `kubectl config use-context` cannot redirect a reconnect.
    let first = Arc::new(OnceLock::new());
    let connect: ConnectBackends = Arc::new(move |context| {
        let (mut environment, reserved) = (Environment::clone(&environment), reserved.clone());
        let (first, is_first) = (first.clone(), context.is_none());
        if is_first {
            environment.kube.context = first.get().cloned().or(environment.kube.context);
        } else {
            // The `--cluster` and `--user` flags apply only to the first context.
            environment.kube = KubeOptions {
                context,
                cluster: None,
                user: None,
                entries: Entries::default(),
                ..environment.kube
            };
        }
        Box::pin(async move {
            let backends = backends(&environment).await?;
            backends.cluster.command_target().set_default();
            if is_first {
                first.get_or_init(|| backends.settings.context.clone());
            }
            Ok(Backends { reserved, ..backends })
        })
    });
    let config = global.config.clone();
    let options = ConsoleOptions { setup, connect, unfinished, notifier, kubeconfig, config, state_dir };
    shell::run(options).await?.iter().try_for_each(|words| line(words))?;
    Ok(Exit::Done)
}

fn theme(global: &Global, environment: &Environment, env: &dyn Fn(&str) -> Option<String>) -> ThemeName {
    let is_plain = env("NO_COLOR").is_some_and(|value| !value.is_empty());
    global.theme.unwrap_or(if is_plain { ThemeName::Mono } else { environment.config.theme })
}

fn preset(preset: KeyPreset) -> keymap::Preset {
    match preset {
        KeyPreset::Pitstop => keymap::Preset::Default,
        KeyPreset::K9s => keymap::Preset::K9s,
    }
}

/// Determines the theme and character set.
///
/// A flag overrides `NO_COLOR`, which overrides the configuration. ASCII is also used if the locale is not UTF-8.
fn look(global: &Global, environment: &Environment, env: &dyn Fn(&str) -> Option<String>) -> Appearance {
    let set = |name: &str| env(name).filter(|value| !value.is_empty());
    let theme = match theme(global, environment, env) {
        ThemeName::Auto | ThemeName::Dark => Theme::Dark,
        ThemeName::Light => Theme::Light,
        ThemeName::Mono => Theme::Mono,
    };
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(set);
    let is_utf8 = locale.is_none_or(|locale| {
        let locale = locale.to_ascii_lowercase();
        locale.contains("utf-8") || locale.contains("utf8")
    });
    // The Linux virtual console's font lacks most symbols.
    let is_bare = set("TERM").is_some_and(|term| term == "linux");
    Appearance { theme, ascii: global.ascii || environment.config.ascii || !is_utf8 || is_bare }
}

/// Lists the runs that failed or never ended and may have leftover changes.
fn unfinished(state_dir: &Path) -> Vec<UnfinishedRun> {
    let records = list(state_dir).into_iter().filter_map(Result::ok);
    records.filter(Record::is_unsettled).map(|record| unfinished_run(&record)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn environment() -> Environment {
        Environment {
            config: Config::default(),
            kube: crate::backend::kube::KubeOptions::default(),
            is_read_only: false,
            state_dir: "state".into(),
            snapshot_to: None,
            intervals: crate::cli::Intervals::default(),
            probes: Vec::new(),
            patch: crate::cli::PatchFlags::default(),
            program: Vec::new(),
        }
    }

    fn with(env: &'static [(&'static str, &'static str)]) -> impl Fn(&str) -> Option<String> {
        move |name| env.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn no_color_is_heard_and_a_flag_wins() {
        let mut global = Global::default();
        assert_eq!(look(&global, &environment(), &with(&[("NO_COLOR", "1")])).theme, Theme::Mono);
        assert_eq!(look(&global, &environment(), &with(&[("NO_COLOR", "")])).theme, Theme::Dark);
        global.theme = Some(ThemeName::Light);
        assert_eq!(look(&global, &environment(), &with(&[("NO_COLOR", "1")])).theme, Theme::Light);
    }

    #[test]
    fn a_locale_without_utf8_is_drawn_in_ascii() {
        let global = Global::default();
        let ascii = |env| look(&global, &environment(), &with(env)).ascii;
        assert!(!ascii(&[]) && !ascii(&[("LANG", "de_DE.UTF-8")]));
        assert!(ascii(&[("LC_ALL", "C"), ("LANG", "de_DE.UTF-8")]));
        assert!(ascii(&[("TERM", "linux"), ("LANG", "de_DE.UTF-8")]));
    }
}
