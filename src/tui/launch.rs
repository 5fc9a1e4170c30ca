//! Launches the console with options built from the flags, configuration and environment.

use super::demo::Demo;
use super::{ConnectBackends, ConsoleOptions, unfinished_run};
use crate::backend::KubeOptions;
use crate::backend::kube::{KubeconfigOverrides, kubeconfig_names};
use crate::cli::GlobalFlags;
use crate::config::{KeyPreset, ThemeName};
use crate::console::UnfinishedRun;
use crate::console::input::keymap;
use crate::console::model::{Appearance, Setup, Theme};
use crate::domain::{DrainOptions, Exit, Failure, RunId};
use crate::engine::journal::History;
use crate::engine::{Backends, Reservations};
use crate::output::print_line;
use crate::setup::{Environment, build_backends};
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// Runs the console until the user quits.
pub async fn run_console(
    environment: Environment,
    global: &GlobalFlags,
    demo: Option<Demo>,
) -> Result<Exit, Failure> {
    launch(environment, global, demo, None).await
}

/// Runs the console with `run` open, which another process drives.
pub async fn attach_console(
    environment: Environment,
    global: &GlobalFlags,
    run: RunId,
) -> Result<Exit, Failure> {
    Box::pin(launch(environment, global, None, Some(run))).await
}

async fn launch(
    environment: Environment,
    global: &GlobalFlags,
    demo: Option<Demo>,
    attach: Option<RunId>,
) -> Result<Exit, Failure> {
    let env = |name: &str| std::env::var(name).ok();
    let setup = Setup {
        appearance: resolve_appearance(global, &environment, &env),
        auto_theme: resolve_theme(global, &environment, &env) == ThemeName::Auto,
        has_mouse: !(global.no_mouse || environment.config.no_mouse),
        preset: keymap_preset(global.keys.unwrap_or(environment.config.keys)),
        policy: environment.base_policy(),
        drain: DrainOptions::default(),
        confirms_actions: environment.config.confirm == crate::domain::run::config::ConfirmMode::Actions,
        holder: crate::config::holder_identity(),
        notify_on: environment.config.notify.on.clone(),
        notify_after: environment.config.notify.after.0,
        powered: environment
            .config
            .cluster
            .values()
            .flat_map(|cluster| cluster.bmc.keys().cloned())
            .collect(),
        // The demo can reach only its own cluster.
        contexts: match demo {
            Some(_) => Vec::new(),
            None => kubeconfig_names(&environment.kube).map(|names| names.contexts).unwrap_or_default(),
        },
        demo: demo.as_ref().map(|demo| demo.label.clone()),
        scenario: demo.as_ref().map(|demo| demo.scenario.clone()).unwrap_or_default(),
        attach,
    };

    // The demo never posts to the webhook.
    let notifier = environment.notifier(setup.demo.is_none())?;
    // Each demo has a fresh cluster, so the leftovers of earlier demos do not apply.
    let unfinished =
        if setup.demo.is_some() { Vec::new() } else { list_unfinished_runs(&environment.state_dir) };
    let state_dir = environment.state_dir.clone();
    let kubeconfig = environment.kube.kubeconfig.clone();
    let environment = Arc::new(environment);

    // Runs survive a reconnect, so PDB reservations are shared across the process.
    let reserved = Reservations::default();
    // Pin the first context so that `kubectl config use-context` cannot redirect a reconnect.
    let first_context = Arc::new(OnceLock::new());
    let is_demo = demo.is_some();
    let connect: ConnectBackends = Arc::new(move |context| {
        let mut environment = Environment::clone(&environment);
        let reserved = reserved.clone();
        let first_context = first_context.clone();
        let is_first = context.is_none();
        if is_first {
            environment.kube.context = first_context.get().cloned().or(environment.kube.context);
        } else {
            // The `--cluster` and `--user` flags apply only to the first context.
            environment.kube = KubeOptions {
                context,
                cluster: None,
                user: None,
                overrides: KubeconfigOverrides::default(),
                ..environment.kube
            };
        }

        Box::pin(async move {
            let backends = build_backends(&environment).await?;
            backends.cluster.command_target().set_default();
            // The demo's clock can run faster than time does.
            if !is_demo {
                backends.cluster.set_clock();
            }
            if is_first {
                first_context.get_or_init(|| backends.settings.context.clone());
            }
            Ok(Backends { reserved, ..backends })
        })
    });

    let config = global.config.clone();
    let options =
        ConsoleOptions { setup, connect, unfinished, notifier, kubeconfig, config, state_dir, demo };
    super::run(options).await?.iter().try_for_each(|text| print_line(text))?;
    Ok(Exit::Done)
}

fn resolve_theme(
    global: &GlobalFlags,
    environment: &Environment,
    env: &dyn Fn(&str) -> Option<String>,
) -> ThemeName {
    let no_color = env("NO_COLOR").is_some_and(|value| !value.is_empty());
    global.theme.unwrap_or(if no_color { ThemeName::Mono } else { environment.config.theme })
}

fn keymap_preset(preset: KeyPreset) -> keymap::Preset {
    match preset {
        KeyPreset::Pitstop => keymap::Preset::Default,
        KeyPreset::K9s => keymap::Preset::K9s,
    }
}

/// Determines the theme and character set.
///
/// A flag overrides `NO_COLOR`, which overrides the configuration. ASCII is also used if the locale is not
/// UTF-8.
pub(crate) fn resolve_appearance(
    global: &GlobalFlags,
    environment: &Environment,
    env: &dyn Fn(&str) -> Option<String>,
) -> Appearance {
    let non_empty = |name: &str| env(name).filter(|value| !value.is_empty());
    let theme = match resolve_theme(global, environment, env) {
        ThemeName::Auto | ThemeName::Dark => Theme::Dark,
        ThemeName::Light => Theme::Light,
        ThemeName::Mono => Theme::Mono,
    };

    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(non_empty);
    let is_utf8 = locale.is_none_or(|locale| {
        let locale = locale.to_ascii_lowercase();
        locale.contains("utf-8") || locale.contains("utf8")
    });

    // The Linux virtual console's font lacks most symbols.
    let is_linux_console = non_empty("TERM").is_some_and(|term| term == "linux");
    Appearance { theme, ascii: global.ascii || environment.config.ascii || !is_utf8 || is_linux_console }
}

/// Lists the runs that failed or never ended and may have leftover changes.
fn list_unfinished_runs(state_dir: &Path) -> Vec<UnfinishedRun> {
    History::open(state_dir).unsettled().iter().map(unfinished_run).collect()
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
            via: None,
            program: Vec::new(),
        }
    }

    fn fake_env(env: &'static [(&'static str, &'static str)]) -> impl Fn(&str) -> Option<String> {
        move |name| env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn theme_flag_overrides_no_color() {
        let mut global = GlobalFlags::default();
        assert_eq!(
            resolve_appearance(&global, &environment(), &fake_env(&[("NO_COLOR", "1")])).theme,
            Theme::Mono
        );
        assert_eq!(
            resolve_appearance(&global, &environment(), &fake_env(&[("NO_COLOR", "")])).theme,
            Theme::Dark
        );

        global.theme = Some(ThemeName::Light);
        assert_eq!(
            resolve_appearance(&global, &environment(), &fake_env(&[("NO_COLOR", "1")])).theme,
            Theme::Light
        );
    }

    #[test]
    fn non_utf8_locale_uses_ascii() {
        let global = GlobalFlags::default();
        let ascii = |env| resolve_appearance(&global, &environment(), &fake_env(env)).ascii;
        assert!(!ascii(&[]) && !ascii(&[("LANG", "de_DE.UTF-8")]));
        assert!(ascii(&[("LC_ALL", "C"), ("LANG", "de_DE.UTF-8")]));
        assert!(ascii(&[("TERM", "linux"), ("LANG", "de_DE.UTF-8")]));
    }
}
