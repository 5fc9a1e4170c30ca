//! Opens the console: from flags, configuration and environment to what it is given.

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

/// Opens the console; returns when it was quit. `demo` is said in the header.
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
        // a rehearsal reaches nothing but its own cluster
        contexts: match demo {
            Some(_) => Vec::new(),
            None => names(&environment.kube).map(|names| names.contexts).unwrap_or_default(),
        },
        demo,
    };
    // a rehearsal does not wake anybody
    let notifier = environment.notifier(setup.demo.is_none())?;
    // each rehearsal has a cluster of its own: what an older one left is not there
    let unfinished = if setup.demo.is_some() { Vec::new() } else { unfinished(&environment.state_dir) };
    let (state_dir, kubeconfig) = (environment.state_dir.clone(), environment.kube.kubeconfig.clone());
    let environment = Arc::new(environment);
    // runs go on over a new connection: who has the word at a budget is of the process
    let reserved = Reserved::default();
    // another `kubectl config use-context` does not lead a console away that connects anew
    let first = Arc::new(OnceLock::new());
    let connect: ConnectBackends = Arc::new(move |context| {
        let (mut environment, reserved) = (Environment::clone(&environment), reserved.clone());
        let (first, is_first) = (first.clone(), context.is_none());
        if is_first {
            environment.kube.context = first.get().cloned().or(environment.kube.context);
        } else {
            // cluster and user that were named belong to the first context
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

/// A flag wins over `NO_COLOR`, which wins over the configuration. ASCII is also drawn when the locale is one that is
/// not UTF-8.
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
    // the font of a server's own console lacks most signs
    let is_bare = set("TERM").is_some_and(|term| term == "linux");
    Appearance { theme, ascii: global.ascii || environment.config.ascii || !is_utf8 || is_bare }
}

/// Runs that ended otherwise than well, or not at all, and that may have left something changed.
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
