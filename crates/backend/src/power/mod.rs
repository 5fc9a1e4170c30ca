//! Out-of-band power control through a machine's baseboard management controller (BMC), over IPMI or Redfish.
//! Requests and responses are logged.
//!
//! Passwords are read from a file or a command on each use and zeroized afterwards. They never appear in
//! command arguments, errors or logs.

mod ipmi;
mod redfish;
mod tls;

use crate::{Clearance, Error, Result, local};
use pitstop_domain::base::command::CommandTarget;
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{Change, FailureKind, NextBoot, NodeName, Permit};
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

const PASSWORD_COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const POWER_CHANGE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The source of a BMC password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordSource {
    /// The first line of a file.
    File(PathBuf),
    /// The first line of a command's output.
    Command(Vec<String>),
}

/// The protocol and connection settings for a BMC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Protocol {
    Ipmi(IpmiOptions),
    Redfish(RedfishOptions),
}

/// The settings for IPMI over LAN, which uses `ipmitool`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IpmiOptions {
    /// The name or path of the `ipmitool` executable.
    pub program: PathBuf,
    /// `lanplus` (2.0) or `lan` (1.5).
    pub interface: String,
    /// Whether the machine boots in legacy BIOS mode instead of UEFI.
    pub legacy_boot: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedfishOptions {
    /// The PEM file of the CA that signed the BMC's certificate.
    pub ca: Option<PathBuf>,
    /// The hex-encoded SHA-256 fingerprint of the BMC's certificate, used instead of a CA.
    pub fingerprint: Option<String>,
    /// The path of the system resource, such as `/redfish/v1/Systems/1`. If `None`, the BMC must manage
    /// exactly one system.
    pub system: Option<String>,
    /// Whether to use session authentication instead of sending the password with each request.
    pub session: bool,
}

/// The address and credentials of a node's BMC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bmc {
    pub host: String,
    /// The port. Defaults to 623 for IPMI and 443 for Redfish.
    pub port: Option<u16>,
    pub user: String,
    pub password: PasswordSource,
    pub protocol: Protocol,
}

impl Bmc {
    pub fn has_legacy_boot(&self) -> bool {
        matches!(self.protocol, Protocol::Ipmi(IpmiOptions { legacy_boot: true, .. }))
    }

    /// Fetches the machine's power state.
    pub async fn fetch_power_state(&self, node: &NodeName) -> Result<PowerState> {
        Machine { bmc: self, node }.power_state().await
    }

    /// Power-cycles the machine, or powers it on if it is off, and returns the previous power state.
    ///
    /// `before_send` is awaited immediately before the first change is requested.
    pub async fn power_cycle(
        &self,
        node: &NodeName,
        permit: &Permit,
        boot_device: Option<NextBoot>,
        before_send: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<PowerState> {
        permit.check(&Change::PowerCycle(node.clone()))?;
        let machine = Machine { bmc: self, node };
        let previous = machine.prepare(boot_device, before_send).await?;
        if previous == PowerState::Off {
            machine.apply_action(PowerAction::On).await?;
        } else if !machine.request_action(PowerAction::Cycle).await? {
            machine.emulate_power_cycle().await?;
        }
        Ok(previous)
    }

    /// Powers the machine off, waits until it is off, and returns the previous power state.
    ///
    /// `before_send` is awaited immediately before the first change is requested.
    pub async fn power_off(
        &self,
        node: &NodeName,
        permit: &Permit,
        boot_device: Option<NextBoot>,
        before_send: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<PowerState> {
        permit.check(&Change::PowerOff(node.clone()))?;
        let machine = Machine { bmc: self, node };
        let previous = machine.prepare(boot_device, before_send).await?;
        if previous != PowerState::Off {
            machine.power_off_and_wait().await?;
        }
        Ok(previous)
    }

    /// Verifies that the password file, if there is one, is readable and not empty. A pipe is not read,
    /// because that would consume the password.
    pub fn check_password_file(&self, node: &NodeName) -> Result<()> {
        if let PasswordSource::File(path) = &self.password
            && (path.is_file() || path.is_dir() || !path.exists())
        {
            Machine { bmc: self, node }.parse_password(path, crate::input_file::read_secret(path))?;
        }
        Ok(())
    }
}

/// A node's machine, controlled through its BMC.
#[derive(Clone, Copy)]
struct Machine<'a> {
    bmc: &'a Bmc,
    node: &'a NodeName,
}

impl Machine<'_> {
    /// Returns a label for error messages, such as `the BMC of cp-1 (10.0.0.5)`.
    fn label(self) -> String {
        format!("the BMC of {} ({})", self.node, self.bmc.host)
    }

    fn error(self, kind: FailureKind, op: &'static str, message: impl Display) -> Error {
        Error::new(kind, op, self.label(), message)
    }

    fn authentication_error(self) -> Error {
        self.error(
            FailureKind::Unauthorized,
            "log in to",
            format!("invalid credentials for user {}", self.bmc.user),
        )
    }

    async fn power_state(self) -> Result<PowerState> {
        match &self.bmc.protocol {
            Protocol::Ipmi(options) => ipmi::fetch_power_state(self, options).await,
            Protocol::Redfish(options) => redfish::fetch_power_state(self, options).await,
        }
    }

    /// Reads the power state, awaits `before_send` and sets the device for the next boot, if one is given.
    /// Call this right before changing power, because many BMCs discard the setting if no power change
    /// follows.
    async fn prepare(
        self,
        boot_device: Option<NextBoot>,
        before_send: impl Future<Output = Result<Clearance>>,
    ) -> Result<PowerState> {
        let state = self.power_state().await?;
        before_send.await?.redeem(self.node)?;
        match (boot_device, &self.bmc.protocol) {
            (None, _) => {}
            (Some(device), Protocol::Ipmi(options)) => ipmi::set_boot_device(self, options, device).await?,
            (Some(device), Protocol::Redfish(options)) => {
                redfish::set_boot_device(self, options, device).await?;
            }
        }
        Ok(state)
    }

    /// Requests a power action. Returns `false`, with no effect, if the BMC does not support it.
    async fn request_action(self, action: PowerAction) -> Result<bool> {
        match &self.bmc.protocol {
            Protocol::Ipmi(options) => ipmi::request_action(self, options, action).await,
            Protocol::Redfish(options) => redfish::request_action(self, options, action).await,
        }
    }

    /// Requests a power action and fails if the BMC does not support it.
    async fn apply_action(self, action: PowerAction) -> Result<()> {
        if self.request_action(action).await? {
            return Ok(());
        }
        Err(self.error(
            FailureKind::Refused,
            "send a power command to",
            format!("powering {action} is not supported"),
        ))
    }

    async fn power_off_and_wait(self) -> Result<()> {
        self.apply_action(PowerAction::Off).await?;
        let powered_off = async {
            while self.power_state().await.ok() != Some(PowerState::Off) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(POWER_CHANGE_TIMEOUT, powered_off).await.map_err(|_| {
            let seconds = POWER_CHANGE_TIMEOUT.as_secs();
            let message = format!("power-off was accepted, but the machine was not off after {seconds}s");
            self.error(FailureKind::Timeout, "power off the machine via", message)
                .hint("check the power state, then retry")
        })
    }

    /// Emulates a power cycle by powering off and then on. Powering on is retried for up to
    /// `POWER_CHANGE_TIMEOUT`.
    async fn emulate_power_cycle(self) -> Result<()> {
        self.power_off_and_wait().await?;
        let deadline = Instant::now() + POWER_CHANGE_TIMEOUT;
        while let Err(error) = self.apply_action(PowerAction::On).await {
            if Instant::now() >= deadline {
                let message = "the machine is off and could not be powered back on";
                let error = self.error(error.kind, "power-cycle the machine via", message).because(error);
                return Err(error.hint("retry the power cycle to power it on"));
            }
            // Some BMCs reject requests for a few seconds after powering off.
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn read_password(self) -> Result<Zeroizing<String>> {
        match &self.bmc.password {
            PasswordSource::Command(argv) => {
                let target = CommandTarget::current();
                let subject = local::Subject {
                    context: &target.context,
                    node: Some(self.node.as_str()),
                    address: Some(&self.bmc.host),
                };
                local::read_secret(
                    &local::LocalCommand::new(argv, subject, target.clone())?,
                    PASSWORD_COMMAND_TIMEOUT,
                )
                .await
            }
            PasswordSource::File(path) => {
                // A pipe blocks until its writer is done.
                let file = path.clone();
                let read = tokio::task::spawn_blocking(move || crate::input_file::read_secret(&file));
                self.parse_password(path, read.await.unwrap_or_else(|error| Err(error.into())))
            }
        }
    }

    fn parse_password(
        self,
        path: &Path,
        content: std::io::Result<Zeroizing<String>>,
    ) -> Result<Zeroizing<String>> {
        let fail = |reason: &str| {
            Error::local("read the password for", self.label(), reason).because(path.display())
        };
        let text = content.map_err(|error| fail(&error.to_string()))?;
        let line = text.lines().next().filter(|line| !line.is_empty());
        Ok(Zeroizing::new(line.ok_or_else(|| fail("the file is empty"))?.to_owned()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PowerAction {
    On,
    Off,
    Cycle,
}

impl Display for PowerAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Cycle => "off and on",
        })
    }
}
