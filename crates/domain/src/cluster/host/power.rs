//! The power state and boot device of a machine, as exposed by its management controller (BMC).

use crate::base::failure::Failure;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The power state that a BMC reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerState {
    On,
    Off,
    /// Another state, as the BMC reports it, such as `PoweringOn`.
    Other(String),
}

impl fmt::Display for PowerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Other(state) => state,
        })
    }
}

/// The result of querying a machine's power state, with the time of the query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerReading {
    pub at: Stamp,
    /// The state, or the reason why it could not be read.
    pub state: Result<PowerState, Failure>,
}

enum_table! {
    /// The device for the next boot only. The names match `ipmitool chassis bootdev`.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum NextBoot {
        Pxe => "pxe",
        Disk => "disk",
        Cdrom => "cdrom",
        Bios => "bios",
    }

    /// Returns the device name as `ipmitool` spells it.
    pub fn as_str(self) -> &'static str;
}

impl FromStr for NextBoot {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let device = Self::ALL.into_iter().find(|device| device.as_str() == text);
        device.ok_or_else(|| "must be pxe, disk, cdrom or bios".to_owned())
    }
}
