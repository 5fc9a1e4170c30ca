//! The commands and destinations of a specification, and how each maps to [`Settings`].

use super::with_node_steps;
use crate::setup::service::{CommandSpec, RebootMethod};
use crate::setup::settings::Settings;
use pitstop_backend::store::{S3Options, Upload};
use pitstop_domain::base::secret::{REDACTED, redact};
use pitstop_domain::base::shell;
use pitstop_domain::base::text::matches_glob;
use pitstop_domain::{Plan, RollAction, StepKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A setting that makes a run execute a command or send data somewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SpecSlot {
    Patch,
    Reboot,
    Command,
    CommandBefore,
    CommandCheck,
    HookBefore,
    HookAfter,
    HookBeforeNode,
    HookAfterNode,
    KubeadmFlags,
    Images,
    Provision,
    ProvisionCheck,
    MoveCheck,
    Upload,
    Recipients,
}

impl SpecSlot {
    const ALL: [Self; 16] = [
        Self::Patch,
        Self::Reboot,
        Self::Command,
        Self::CommandBefore,
        Self::CommandCheck,
        Self::HookBefore,
        Self::HookAfter,
        Self::HookBeforeNode,
        Self::HookAfterNode,
        Self::KubeadmFlags,
        Self::Images,
        Self::Provision,
        Self::ProvisionCheck,
        Self::MoveCheck,
        Self::Upload,
        Self::Recipients,
    ];

    /// Returns the slots that `plan` or its node runs read.
    pub(crate) fn used_by(plan: &Plan) -> impl Iterator<Item = Self> + use<> {
        let kinds = with_node_steps(plan, plan.applicable_steps().map(|step| step.kind));
        Self::ALL.into_iter().filter(move |slot| kinds.contains(&slot.step()))
    }

    /// Returns the last step that reads this slot.
    pub(crate) fn step(self) -> StepKind {
        match self {
            Self::Patch => StepKind::Patch,
            Self::Reboot => StepKind::Reboot,
            Self::Command | Self::CommandBefore | Self::CommandCheck => StepKind::Command,
            Self::HookBefore => StepKind::Before,
            Self::HookAfter => StepKind::After,
            Self::HookBeforeNode => StepKind::BeforeNode,
            Self::HookAfterNode => StepKind::AfterNode,
            Self::KubeadmFlags | Self::Images => StepKind::Kubeadm,
            Self::Provision => StepKind::Provision,
            Self::ProvisionCheck => StepKind::DeleteNode,
            Self::MoveCheck => StepKind::ByHand,
            Self::Upload | Self::Recipients => StepKind::Backup,
        }
    }

    /// Returns the display name and the place where the value is configured.
    pub(crate) fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::Patch => {
                ("patch command (runs on the node)", "--patch-command or [cluster.CONTEXT.reboot] patch")
            }
            Self::Reboot => ("reboot command (runs locally)", "[cluster.CONTEXT.reboot] command"),
            Self::Command => ("roll command (runs locally)", "[cluster.CONTEXT.command.NAME] argv"),
            Self::CommandBefore => {
                ("roll precondition (runs locally)", "[cluster.CONTEXT.command.NAME] before")
            }
            Self::CommandCheck => ("roll check (runs locally)", "[cluster.CONTEXT.command.NAME] check"),
            Self::HookBefore => ("before hook (runs locally)", "[cluster.CONTEXT.around] before"),
            Self::HookAfter => ("after hook (runs locally)", "[cluster.CONTEXT.around] after"),
            Self::HookBeforeNode => ("pre-drain hook (runs locally)", "[cluster.CONTEXT.around] before_node"),
            Self::HookAfterNode => ("post-return hook (runs locally)", "[cluster.CONTEXT.around] after_node"),
            Self::KubeadmFlags => ("kubeadm flags", "[cluster.CONTEXT.upgrade] flags"),
            Self::Images => ("image archive", "[cluster.CONTEXT.upgrade] images"),
            Self::Provision => ("replace command (runs locally)", "[cluster.CONTEXT.replace] command"),
            Self::ProvisionCheck => ("replace check (runs locally)", "[cluster.CONTEXT.replace] check"),
            Self::MoveCheck => ("move check (runs locally)", "[cluster.CONTEXT.move] check"),
            Self::Upload => ("etcd snapshot upload destination", "[cluster.CONTEXT.snapshot] upload"),
            Self::Recipients => {
                ("etcd snapshot encryption recipients", "[cluster.CONTEXT.snapshot] recipients")
            }
        }
    }

    /// Whether the local value stays in effect if the run has none, so that editing a copy cannot disable it.
    pub(crate) fn is_safeguard(self) -> bool {
        matches!(
            self,
            Self::CommandBefore
                | Self::CommandCheck
                | Self::ProvisionCheck
                | Self::MoveCheck
                | Self::Upload
                | Self::Recipients
        )
    }

    pub(crate) fn is_hook(self) -> bool {
        matches!(self, Self::HookBefore | Self::HookAfter | Self::HookBeforeNode | Self::HookAfterNode)
    }

    /// Reads the value as arguments and a timeout, which is zero for slots that have none.
    pub(crate) fn get(self, settings: &Settings, plan: &Plan) -> Option<CommandSpec> {
        let service = &settings.service;
        let name = command_name(plan);
        let list =
            |argv: Vec<String>| (!argv.is_empty()).then_some(CommandSpec { argv, timeout: Duration::ZERO });
        match self {
            Self::Patch => service.patch.clone(),
            Self::Reboot => match &service.reboot_method {
                RebootMethod::Command(argv) => {
                    Some(CommandSpec { argv: argv.clone(), timeout: service.command_timeout })
                }
                RebootMethod::Ssh | RebootMethod::Manual => None,
            },
            Self::Command => service.commands.get(name).cloned(),
            Self::CommandBefore => list(service.guards.get(name)?.clone()),
            Self::CommandCheck => list(service.checks.get(name)?.clone()),
            Self::HookBefore => service.before.clone(),
            Self::HookAfter => service.after.clone(),
            Self::HookBeforeNode => service.health.before_node.clone(),
            Self::HookAfterNode => service.health.after_node.clone(),
            Self::KubeadmFlags => list(service.kubeadm_flags.clone()),
            Self::Images => list(vec![service.images.clone()?]),
            Self::Provision => service.replace.command.clone(),
            Self::ProvisionCheck => service.replace.check.clone(),
            Self::MoveCheck => service.move_check.clone(),
            Self::Upload => list(upload_args(settings.backup.upload.as_ref()?)),
            Self::Recipients => list(settings.backup.recipients.iter().map(ToString::to_string).collect()),
        }
    }

    /// Replaces the value. Fails if a destination or recipient cannot be parsed.
    pub(crate) fn set(
        self,
        settings: &mut Settings,
        plan: &Plan,
        value: Option<CommandSpec>,
    ) -> Result<(), String> {
        let service = &mut settings.service;
        let backup = &mut settings.backup;
        let name = command_name(plan);
        let argv = value.as_ref().map(|value| value.argv.clone());
        match self {
            Self::Patch => service.patch = value,
            Self::Reboot => {
                service.command_timeout = value.map_or(service.command_timeout, |value| value.timeout);
                service.reboot_method = argv.map_or(RebootMethod::Ssh, RebootMethod::Command);
            }
            Self::Command => set_entry(&mut service.commands, name, value),
            Self::CommandBefore => set_entry(&mut service.guards, name, argv),
            Self::CommandCheck => set_entry(&mut service.checks, name, argv),
            Self::HookBefore => service.before = value,
            Self::HookAfter => service.after = value,
            Self::HookBeforeNode => service.health.before_node = value,
            Self::HookAfterNode => service.health.after_node = value,
            Self::KubeadmFlags => service.kubeadm_flags = argv.unwrap_or_default(),
            Self::Images => service.images = argv.and_then(|argv| argv.into_iter().next()),
            Self::Provision => service.replace.command = value,
            Self::ProvisionCheck => service.replace.check = value,
            Self::MoveCheck => service.move_check = value,
            Self::Upload => {
                let credentials = backup.upload.take().map(|upload| upload.s3).unwrap_or_default();
                backup.upload = argv.map(|argv| parse_upload(&argv, credentials)).transpose()?;
            }
            Self::Recipients => {
                backup.recipients = argv.iter().flatten().map(|key| key.parse()).collect::<Result<_, _>>()?;
            }
        }
        Ok(())
    }
}

fn command_name(plan: &Plan) -> &str {
    match plan.roll_action() {
        Some(RollAction::Command(name)) => name,
        _ => "",
    }
}

fn set_entry<T>(map: &mut BTreeMap<String, T>, name: &str, value: Option<T>) {
    map.remove(name);
    map.extend(value.map(|value| (name.to_owned(), value)));
}

fn upload_args(upload: &Upload) -> Vec<String> {
    let options = [("--endpoint", &upload.s3.endpoint), ("--region", &upload.s3.region)];
    let options = options.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value.clone()?]));
    std::iter::once(upload.destination.to_string()).chain(options.flatten()).collect()
}

fn parse_upload(args: &[String], credentials: S3Options) -> Result<Upload, String> {
    let option = |flag: &str| args.iter().skip_while(|arg| *arg != flag).nth(1).cloned();
    Ok(Upload {
        destination: args.first().map_or("", String::as_str).parse()?,
        s3: S3Options { endpoint: option("--endpoint"), region: option("--region"), ..credentials },
    })
}

/// The stored value of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpecValue {
    pub(crate) args: SpecArgs,
    #[serde(rename = "timeout_seconds", with = "pitstop_domain::base::time::seconds")]
    pub(crate) timeout: Duration,
}

/// The arguments of a slot, as far as the journal has them. Only `Plain` can be used without local
/// configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SpecArgs {
    Plain(Vec<String>),
    /// The command line without its secrets. No digest is stored, because a weak secret could be recovered
    /// from it.
    Redacted(String),
    /// The command line in the plan of an older journal, with placeholders filled in.
    #[serde(skip)]
    Displayed(String),
}

fn redact_command(argv: &[String]) -> String {
    redact(&shell::join(argv.iter().map(|arg| redact(arg))))
}

impl SpecValue {
    pub(crate) fn new(slot: SpecSlot, value: CommandSpec) -> Self {
        let redacted = redact_command(&value.argv);
        let is_public = slot == SpecSlot::Recipients || redacted == shell::join(&value.argv);
        let args = if is_public { SpecArgs::Plain(value.argv) } else { SpecArgs::Redacted(redacted) };
        Self { args, timeout: value.timeout }
    }

    /// Returns whether locally configured arguments are this value. Secrets may differ.
    pub(crate) fn matches(&self, local: &[String]) -> bool {
        match &self.args {
            SpecArgs::Plain(argv) => argv == local,
            SpecArgs::Redacted(line) => *line == redact_command(local),
            SpecArgs::Displayed(line) => {
                let unquoted = |text: &str| text.replace(['\'', '\\'], "");
                let placeholders = ["{node}", "{address}", "{role}", "{turn}", "{first}"];
                let pattern = placeholders.iter().fold(local.join(" "), |text, name| text.replace(name, "*"));
                let line = unquoted(line);
                let pattern = unquoted(&pattern);

                // Quoting changes what counts as a secret, so compare only up to the first one.
                match line.split_once(REDACTED) {
                    Some((start, _)) => {
                        let prefix = |end: usize| matches_glob(&pattern[..end], start);
                        pattern.char_indices().map(|(end, _)| end).any(prefix)
                    }
                    None => matches_glob(&pattern, &line),
                }
            }
        }
    }

    /// Returns the value as a command line without secrets.
    pub(crate) fn line(&self) -> String {
        match &self.args {
            SpecArgs::Plain(argv) => shell::join(argv),
            SpecArgs::Redacted(line) | SpecArgs::Displayed(line) => line.clone(),
        }
    }

    /// Returns the value for planning. Arguments that are not `Plain` are incomplete and must not be
    /// executed.
    pub(crate) fn to_patch(&self) -> CommandSpec {
        let argv = match &self.args {
            SpecArgs::Plain(argv) => argv.clone(),
            SpecArgs::Redacted(line) | SpecArgs::Displayed(line) => {
                shell::split(line).unwrap_or_else(|_| vec![line.clone()])
            }
        };
        CommandSpec { argv, timeout: self.timeout }
    }
}
