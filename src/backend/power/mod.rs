//! Out-of-band power control through a machine's baseboard management controller (BMC), over IPMI or Redfish. Requests
//! and responses are logged.
//!
//! Passwords are read from a file or a command on each use and zeroized afterwards. They never appear in command
//! arguments, errors or logs.

mod ipmi;
mod redfish;
mod tls;

use super::error::Error;
use super::local;
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::ids::NodeName;
use crate::domain::power::{NextBoot, PowerState};
use crate::domain::report::FailureKind;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

const SECRET: Duration = Duration::from_secs(20);
const GOES: Duration = Duration::from_mins(1);
const AGAIN: Duration = Duration::from_secs(1);

/// The source of a BMC password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordFrom {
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
    pub password: PasswordFrom,
    pub protocol: Protocol,
}

impl Bmc {
    /// Returns a label for error messages, such as `the BMC of cp-1 (10.0.0.5)`.
    fn label(&self, node: &NodeName) -> String {
        format!("the BMC of {node} ({})", self.host)
    }

    /// Fetches the machine's power state.
    pub async fn status(&self, node: &NodeName) -> Result<PowerState, Error> {
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::status(self, node).await,
            Protocol::Redfish { .. } => redfish::status(self, node).await,
        }
    }

    /// Power-cycles the machine, or powers it on if it is off, and returns the previous power state.
    ///
    /// `before_send` is awaited immediately before the first change is requested.
    pub async fn cycle(
        &self,
        node: &NodeName,
        permit: &Permit,
        next: Option<NextBoot>,
        go: impl Future<Output = Result<(), Error>> + Send,
    ) -> Result<PowerState, Error> {
        permit.check(&Change::PowerCycle(node.clone()))?;
        let before = self.status(node).await?;
        go.await?;
        self.boot_from(node, next).await?;
        if before == PowerState::Off {
            self.switch(node, Switch::On).await?;
        } else if !self.change(node, Switch::Cycle).await? {
            self.off_and_on(node).await?;
        }
        Ok(before)
    }

    /// Powers the machine off, waits until it is off, and returns the previous power state.
    ///
    /// `before_send` is awaited immediately before the first change is requested.
    pub async fn off(
        &self,
        node: &NodeName,
        permit: &Permit,
        next: Option<NextBoot>,
        go: impl Future<Output = Result<(), Error>> + Send,
    ) -> Result<PowerState, Error> {
        permit.check(&Change::PowerOff(node.clone()))?;
        let before = self.status(node).await?;
        go.await?;
        self.boot_from(node, next).await?;
        if before != PowerState::Off {
            self.switch_off(node).await?;
        }
        Ok(before)
    }

    /// Sets the device for the next boot, if one is given. Call this right before changing power, because many BMCs
    /// discard the setting if no power change follows.
    async fn boot_from(&self, node: &NodeName, next: Option<NextBoot>) -> Result<(), Error> {
        let Some(next) = next else { return Ok(()) };
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::boot_from(self, node, next).await,
            Protocol::Redfish { .. } => redfish::boot_from(self, node, next).await,
        }
    }

    /// Requests a power action. Returns `false`, with no effect, if the BMC does not support it.
    async fn change(&self, node: &NodeName, to: Switch) -> Result<bool, Error> {
        match &self.protocol {
            Protocol::Ipmi { .. } => ipmi::change(self, node, to).await,
            Protocol::Redfish { .. } => redfish::change(self, node, to).await,
        }
    }

    /// Requests a power action and fails if the BMC does not support it.
    async fn switch(&self, node: &NodeName, to: Switch) -> Result<(), Error> {
        if self.change(node, to).await? {
            return Ok(());
        }
        let words = format!("it cannot switch the machine {to}");
        Err(Error::new(FailureKind::Refused, "change the power of", self.label(node), words))
    }

    async fn switch_off(&self, node: &NodeName) -> Result<(), Error> {
        self.switch(node, Switch::Off).await?;
        let gone = async {
            while self.status(node).await.ok() != Some(PowerState::Off) {
                sleep(AGAIN).await;
            }
        };
        if timeout(GOES, gone).await.is_err() {
            let words =
                format!("it took the order to switch off, and was not off after {} s", GOES.as_secs());
            let error = Error::new(FailureKind::Timeout, "change the power of", self.label(node), words);
            return Err(error.hint("ask for its power, then retry"));
        }
        Ok(())
    }

    /// Emulates a power cycle by powering off and then on. Powering on is retried for up to `POWER_CHANGE_TIMEOUT`.
    async fn off_and_on(&self, node: &NodeName) -> Result<(), Error> {
        self.switch_off(node).await?;
        let until = Instant::now() + GOES;
        loop {
            match self.switch(node, Switch::On).await {
                Ok(()) => return Ok(()),
                // Some BMCs reject requests for a few seconds after powering off.
                Err(_) if Instant::now() < until => sleep(AGAIN).await,
                Err(error) => {
                    let words = "the machine is off, and could not be switched on again".to_owned();
                    return Err(Error::new(error.kind, "change the power of", self.label(node), words)
                        .because(error.to_string())
                        .hint("cycle its power again: a machine that is off is switched on"));
                }
            }
        }
    }

    async fn password(&self, node: &NodeName) -> Result<Zeroizing<String>, Error> {
        match &self.password {
            PasswordFrom::Command(argv) => local::secret(argv, SECRET).await,
            PasswordFrom::File(path) => {
                let fail = |why: &str| {
                    Error::new(FailureKind::Local, "read the password for", self.label(node), why)
                        .because(path.display().to_string())
                };
                let text = tokio::fs::read_to_string(path).await.map_err(|error| fail(&error.to_string()))?;
                let text = Zeroizing::new(text);
                match text.lines().next().filter(|line| !line.is_empty()) {
                    Some(line) => Ok(Zeroizing::new(line.to_owned())),
                    None => Err(fail("the file is empty")),
                }
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Switch {
    On,
    Off,
    Cycle,
}

impl fmt::Display for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Cycle => "off and on",
        })
    }
}

fn wrong_password(bmc: &Bmc, node: &NodeName) -> Error {
    let words = format!("it does not accept the user name {} with this password", bmc.user);
    Error::new(FailureKind::Unauthorized, "log in to", bmc.label(node), words)
}
