//! Compares a running host with what its next boot will produce. It only reads.
//!
//! Each row of [`FACTS`] looks up what it needs in a [`Reading`], which notes the lookups that it could not
//! answer. Those go to the host together, and the table is evaluated again. A row must therefore conclude
//! nothing from a missing answer.

mod certificates;
mod changes;
mod comparison;
mod component;
mod files;
mod kernel;
mod kubelet;
mod kubelet_server;
mod last_boot;
mod manual_mounts;
mod mounts;
mod reading;
mod runtime;
mod script;
mod services;
mod space;
mod static_pods;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
mod unit_file;
mod units;
mod volumes;

use crate::host::{HostTarget, Hosts};
use crate::{Error, Result, clock};
use comparison::BootComparison;
use pitstop_domain::cluster::host::next_boot::NextBoot;
use pitstop_domain::cluster::host::volume::{HostVolume, VolumeMount};
use pitstop_domain::{FailureKind, NodeRow, Stamp};
use reading::Reading;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

pub(super) use units::{ETCD_UNITS, RUNTIME_UNITS};

/// No round trip starts after this time. Each follows one more reference, such as from a unit to its
/// configuration file, and from that to a certificate.
const DEADLINE: Duration = Duration::from_secs(45);

/// What is compared. Each row records the current values, and reports where the next boot will differ.
const FACTS: [fn(&mut BootComparison<'_>); 17] = [
    services::compare,
    services::compare_sshd,
    runtime::compare,
    kubelet::compare,
    static_pods::compare,
    static_pods::compare_units,
    certificates::compare_well_known,
    kubelet::compare_host_name,
    kubelet::compare_swap,
    mounts::compare,
    volumes::compare,
    manual_mounts::compare,
    space::compare,
    kernel::compare_selinux,
    kernel::compare_modules,
    kernel::compare_sysctls,
    changes::list,
];

/// The state of one comparison between its round trips.
struct Survey<'a> {
    node: &'a NodeRow,
    volumes: &'a [HostVolume],
    is_over_ssh: bool,
    reading: Reading,
    now: Stamp,
}

impl Survey<'_> {
    /// Evaluates the table. Returns the result, or else the queries to send next.
    fn advance(&mut self) -> ControlFlow<NextBoot, BTreeSet<String>> {
        let mut comparison =
            BootComparison::new(&self.reading, self.node, self.volumes, self.is_over_ssh, self.now);
        for compare in FACTS {
            compare(&mut comparison);
        }

        let queries = self.reading.take_unanswered();
        if queries.is_empty() {
            ControlFlow::Break(comparison.finish())
        } else {
            ControlFlow::Continue(queries)
        }
    }
}

impl Hosts {
    /// Compares the host with its next boot. Without `as_root`, the result lists what could not be read.
    pub(super) async fn compare_next_boot(
        &self,
        node: &NodeRow,
        volumes: &[HostVolume],
        as_root: bool,
    ) -> Result<NextBoot> {
        let target = self.target(node);
        let is_over_ssh = self.pods().is_none();
        let mut survey =
            Survey { node, volumes, is_over_ssh, reading: Reading::new(as_root), now: clock::now() };

        let started = Instant::now();
        while started.elapsed() < DEADLINE {
            let queries = match survey.advance() {
                ControlFlow::Break(result) => return Ok(result),
                ControlFlow::Continue(queries) => queries,
            };

            let output = self.query(&target, &queries, as_root).await?;
            if let Err(query) = survey.reading.add(&queries, &output) {
                return Err(unfinished(&target, &format!("the host did not finish reading {query}")));
            }
        }
        Err(unfinished(&target, "timed out"))
    }

    /// Returns those of `mounts` that the host does not have now.
    pub async fn find_missing_mounts(
        &self,
        node: &NodeRow,
        mounts: &[VolumeMount],
    ) -> Result<Vec<VolumeMount>> {
        let target = self.target(node);
        let queries = BTreeSet::from(["mounts:".to_owned()]);
        let output = self.query(&target, &queries, false).await?;

        let mut reading = Reading::new(false);
        let is_complete = reading.add(&queries, &output).is_ok();
        let missing = volumes::find_missing(&reading, mounts).filter(|_| is_complete);
        missing.ok_or_else(|| Error::unexpected("read the mounts of", target.label(), "the host listed none"))
    }

    async fn query(&self, target: &HostTarget, queries: &BTreeSet<String>, as_root: bool) -> Result<String> {
        let mut argv = script::command(queries);
        if as_root {
            argv = self.as_root(target, &argv).await?;
        }

        match self.run_on(target, &argv).await {
            // The original message would quote the whole script.
            Err(error) if error.kind == FailureKind::Timeout => Err(unfinished(target, "timed out")),
            output => Ok(output?.completed()?.stdout),
        }
    }
}

/// Nothing here shows whether the host is busy or something on it hangs, so the hint leads to both.
fn unfinished(target: &HostTarget, message: &str) -> Error {
    Error::new(FailureKind::Timeout, "read the boot configuration of", target.label(), message)
        .hint("retry; if it happens again, look at the host's load and blocked processes with top")
}
