//! Out-of-band power control through a machine's baseboard management controller (BMC), over IPMI or Redfish. Requests
//! and responses are logged.
//!
//! Passwords are read from a file or a command on each use and zeroized afterwards. They never appear in command
//! arguments, errors or logs.

mod ipmi;
mod redfish;
mod tls;

use super::local;
use crate::{Error, Result};
use pitstop_domain::power::PowerState;
use pitstop_domain::{Change, FailureKind, NextBoot, NodeName, Permit};
use std::fmt;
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
    /// IPMI over LAN, using `ipmitool`.
    Ipmi {
        /// The name or path of the `ipmitool` executable.
        program: PathBuf,
        /// `lanplus` (2.0) or `lan` (1.5).
        interface: String,
    },
    Redfish {
        /// The PEM file of the CA that signed the BMC's certificate.
        ca: Option<PathBuf>,
        /// The hex-encoded SHA-256 fingerprint of the BMC's certificate, used instead of a CA.
        fingerprint: Option<String>,
        /// The path of the system resource, such as `/redfish/v1/Systems/1`. If `None`, the BMC must manage exactly one
        /// system.
        system: Option<String>,
        /// Whether to use session authentication instead of sending the password with each request.
        session: bool,
    },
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
    /// Returns a label for error messages, such as `the BMC of cp-1 (10.0.0.5)`.
    fn label(&self, node: &NodeName) -> String {
        format!("the BMC of {node} ({})", self.host)
    }

    /// Fetches the machine's power state.
    pub async fn fetch_power_state(&self, node: &NodeName) -> Result<PowerState> {
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::fetch_power_state(self, node).await,
            Protocol::Redfish { .. } => redfish::fetch_power_state(self, node).await,
        }
    }

    /// Power-cycles the machine, or powers it on if it is off, and returns the previous power state.
    ///
    /// `before_send` is awaited immediately before the first change is requested.
    pub async fn power_cycle(
        &self,
        node: &NodeName,
        permit: &Permit,
        boot_device: Option<NextBoot>,
        before_send: impl Future<Output = Result<()>> + Send,
    ) -> Result<PowerState> {
        permit.check(&Change::PowerCycle(node.clone()))?;
        let previous = self.fetch_power_state(node).await?;
        before_send.await?;
        self.set_boot_device(node, boot_device).await?;
        if previous == PowerState::Off {
            self.apply_action(node, PowerAction::On).await?;
        } else if !self.request_action(node, PowerAction::Cycle).await? {
            self.emulate_power_cycle(node).await?;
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
        before_send: impl Future<Output = Result<()>> + Send,
    ) -> Result<PowerState> {
        permit.check(&Change::PowerOff(node.clone()))?;
        let previous = self.fetch_power_state(node).await?;
        before_send.await?;
        self.set_boot_device(node, boot_device).await?;
        if previous != PowerState::Off {
            self.power_off_and_wait(node).await?;
        }
        Ok(previous)
    }

    /// Sets the device for the next boot, if one is given. Call this right before changing power, because many BMCs
    /// discard the setting if no power change follows.
    async fn set_boot_device(&self, node: &NodeName, boot_device: Option<NextBoot>) -> Result<()> {
        let Some(boot_device) = boot_device else { return Ok(()) };
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::set_boot_device(self, node, boot_device).await,
            Protocol::Redfish { .. } => redfish::set_boot_device(self, node, boot_device).await,
        }
    }

    /// Requests a power action. Returns `false`, with no effect, if the BMC does not support it.
    async fn request_action(&self, node: &NodeName, action: PowerAction) -> Result<bool> {
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::request_action(self, node, action).await,
            Protocol::Redfish { .. } => redfish::request_action(self, node, action).await,
        }
    }

    /// Requests a power action and fails if the BMC does not support it.
    async fn apply_action(&self, node: &NodeName, action: PowerAction) -> Result<()> {
        if self.request_action(node, action).await? {
            return Ok(());
        }
        let message = format!("powering {action} is not supported");
        Err(Error::new(FailureKind::Refused, "send a power command to", self.label(node), message))
    }

    async fn power_off_and_wait(&self, node: &NodeName) -> Result<()> {
        self.apply_action(node, PowerAction::Off).await?;
        let powered_off = async {
            while self.fetch_power_state(node).await.ok() != Some(PowerState::Off) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(POWER_CHANGE_TIMEOUT, powered_off).await.is_err() {
            let message = format!(
                "power-off was accepted, but the machine was not off after {}s",
                POWER_CHANGE_TIMEOUT.as_secs()
            );
            let error =
                Error::new(FailureKind::Timeout, "power off the machine via", self.label(node), message);
            return Err(error.hint("check the power state, then retry"));
        }
        Ok(())
    }

    /// Emulates a power cycle by powering off and then on. Powering on is retried for up to `POWER_CHANGE_TIMEOUT`.
    async fn emulate_power_cycle(&self, node: &NodeName) -> Result<()> {
        self.power_off_and_wait(node).await?;
        let deadline = Instant::now() + POWER_CHANGE_TIMEOUT;
        loop {
            match self.apply_action(node, PowerAction::On).await {
                Ok(()) => return Ok(()),
                // Some BMCs reject requests for a few seconds after powering off.
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    let message = "the machine is off and could not be powered back on".to_owned();
                    return Err(Error::new(
                        error.kind,
                        "power-cycle the machine via",
                        self.label(node),
                        message,
                    )
                    .because(error)
                    .hint("retry the power cycle to power it on"));
                }
            }
        }
    }

    async fn read_password(&self, node: &NodeName) -> Result<Zeroizing<String>> {
        match &self.password {
            PasswordSource::Command(argv) => local::read_secret(argv, PASSWORD_COMMAND_TIMEOUT).await,
            PasswordSource::File(path) => {
                self.parse_password(node, path, tokio::fs::read_to_string(path).await)
            }
        }
    }

    /// Verifies that the password file, if there is one, is readable and not empty. A pipe is not read, because that
    /// would consume the password.
    pub fn check_password_file(&self, node: &NodeName) -> Result<()> {
        match &self.password {
            PasswordSource::File(path) if path.is_file() || path.is_dir() || !path.exists() => {
                self.parse_password(node, path, std::fs::read_to_string(path)).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn parse_password(
        &self,
        node: &NodeName,
        path: &Path,
        content: std::io::Result<String>,
    ) -> Result<Zeroizing<String>> {
        let fail = |reason: &str| {
            Error::local("read the password for", self.label(node), reason).because(path.display())
        };
        let text = Zeroizing::new(content.map_err(|error| fail(&error.to_string()))?);
        match text.lines().next().filter(|line| !line.is_empty()) {
            Some(line) => Ok(Zeroizing::new(line.to_owned())),
            None => Err(fail("the file is empty")),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PowerAction {
    On,
    Off,
    Cycle,
}

impl fmt::Display for PowerAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Cycle => "off and on",
        })
    }
}

fn authentication_error(bmc: &Bmc, node: &NodeName) -> Error {
    let message = format!("invalid credentials for user {}", bmc.user);
    Error::new(FailureKind::Unauthorized, "log in to", bmc.label(node), message)
}
