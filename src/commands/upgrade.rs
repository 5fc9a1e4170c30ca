//! `pitstop upgrade`: upgrades a kubeadm cluster, one node at a time.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{
    ACCEPT, DETACH, DRAIN, EVICTION, Group, INTERVALS, LOCK, OUTAGE, PATCH, ROLL, SELECTOR,
};
use crate::domain::health::upgrade::AvailableUpgrades;
use crate::domain::{Exit, Failure};
use crate::output::{Format, print_json, print_line};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] =
    &[SELECTOR, LOCK, ACCEPT, OUTAGE, INTERVALS, EVICTION, DRAIN, PATCH, DETACH, ROLL, &["to", "reboot"]];

/// Prints the versions that the cluster can be upgraded to.
pub fn print_upgrade_targets(offers: &AvailableUpgrades, format: Format) -> Result<Exit, Failure> {
    match format {
        Format::Json => print_json(offers)?,
        Format::Text => offers.lines().iter().try_for_each(|text| print_line(text))?,
    }
    Ok(Exit::Done)
}
