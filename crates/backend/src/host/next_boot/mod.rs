//! Compares a running host with what its next boot will produce. It only reads.
//!
//! Each row of [`FACTS`] looks up what it needs in a [`Reading`], which notes the lookups that it could not
//! answer. Those go to the host together, and the table is evaluated again. A row must therefore conclude
//! nothing from a missing answer.

mod certificates;
mod comparison;
mod component;
mod files;
mod kernel;
mod kubelet;
mod mounts;
mod reading;
mod runtime;
mod space;
mod static_pods;
#[cfg(test)]
mod tests;
mod unit_file;
mod units;

use super::{HostTarget, Hosts};
use crate::{Error, Result, clock};
use comparison::Comparison;
use pitstop_domain::cluster::next_boot::NextBoot;
use pitstop_domain::{FailureKind, NodeRow, Stamp};
use reading::Reading;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use zeroize::Zeroizing;

pub(super) use units::RUNTIME_UNITS;

/// A unit names a configuration file, which names a certificate.
const MAX_ROUND_TRIPS: usize = 3;

/// What is compared. Each row records the current values, and reports where the next boot will differ.
const FACTS: [fn(&mut Comparison<'_>); 14] = [
    units::compare,
    units::compare_sshd,
    runtime::compare,
    kubelet::compare,
    static_pods::compare,
    static_pods::compare_units,
    certificates::compare_well_known,
    kubelet::compare_host_name,
    kubelet::compare_swap,
    mounts::compare,
    space::compare,
    kernel::compare_selinux,
    kernel::compare_modules,
    kernel::compare_sysctls,
];

/// What the rows look up later on most hosts. Sending these at once leaves a round trip for an unusual
/// layout.
const LIKELY_QUERIES: [&str; 20] = [
    "process:kubelet",
    "process:etcd",
    "process:kube-apiserver",
    "process:kube-controller",
    "process:kube-scheduler",
    "read:/etc/systemd/system/kubelet.service",
    "read:/usr/lib/systemd/system/kubelet.service",
    "list:/etc/systemd/system/kubelet.service.d",
    "list:/usr/lib/systemd/system/kubelet.service.d",
    "read:/etc/systemd/system/containerd.service",
    "read:/usr/lib/systemd/system/containerd.service",
    "list:/etc/systemd/system/containerd.service.d",
    "list:/usr/lib/systemd/system/containerd.service.d",
    "read:/etc/default/kubelet",
    "read:/etc/sysconfig/kubelet",
    "read:/var/lib/kubelet/kubeadm-flags.env",
    "read:/var/lib/kubelet/config.yaml",
    "read:/etc/kubernetes/kubelet.conf",
    "list:/etc/kubernetes/manifests",
    "list:/etc/cni/net.d",
];

/// Returns the script on one line, without its comments.
fn script() -> String {
    let mut script = String::new();
    for line in include_str!("probe.sh").lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let continues = [" {", " in", " do", " |", ";;"].iter().any(|end| line.ends_with(end));
        script.extend([line, if continues { " " } else { "; " }]);
    }
    script
}

/// The state of one comparison between its round trips.
struct Survey<'a> {
    node: &'a NodeRow,
    is_over_ssh: bool,
    reading: Reading,
    round_trips: usize,
    now: Stamp,
}

impl Survey<'_> {
    /// Evaluates the table. Returns the result, or else the queries to send next.
    fn advance(&mut self) -> ControlFlow<NextBoot, BTreeSet<String>> {
        let mut comparison = Comparison::new(&self.reading, self.node, self.is_over_ssh, self.now);
        for compare in FACTS {
            compare(&mut comparison);
        }

        let mut queries = self.reading.take_unanswered();
        if self.round_trips == 0 {
            queries.extend(LIKELY_QUERIES.map(str::to_owned));
        }
        if queries.is_empty() || self.round_trips == MAX_ROUND_TRIPS {
            return ControlFlow::Break(comparison.finish(&queries));
        }
        self.round_trips += 1;
        ControlFlow::Continue(queries)
    }
}

impl Hosts {
    /// Compares the host with its next boot. Without `as_root`, the result lists what could not be read.
    pub(super) async fn compare_next_boot(&self, node: &NodeRow, as_root: bool) -> Result<NextBoot> {
        let target = self.target(node);
        let mut survey = Survey {
            node,
            is_over_ssh: self.pods().is_none(),
            reading: Reading::new(as_root),
            round_trips: 0,
            now: clock::now(),
        };

        loop {
            let queries = match survey.advance() {
                ControlFlow::Break(result) => return Ok(result),
                ControlFlow::Continue(queries) => queries,
            };
            let output = self.query(&target, &queries, as_root).await?;
            if !survey.reading.add(&output) {
                return Err(Error::unexpected(
                    "read the boot configuration of",
                    target.label(),
                    "the output is incomplete",
                ));
            }
        }
    }

    async fn query(
        &self,
        target: &HostTarget,
        queries: &BTreeSet<String>,
        as_root: bool,
    ) -> Result<Zeroizing<String>> {
        let script = script();
        let mut argv = vec!["env", "LC_ALL=C", "sh", "-c", &script, "pitstop-next-boot"];
        argv.extend(queries.iter().map(String::as_str));
        if as_root {
            argv = self.as_root(target, &argv).await?;
        }

        match self.run_on(target, &argv).await {
            // The original message would quote the whole script.
            Err(error) if error.kind == FailureKind::Timeout => {
                Err(Error::new(error.kind, "read the boot configuration of", target.label(), "timed out")
                    .hint("look for a file system that does not respond"))
            }
            output => Ok(Zeroizing::new(output?.completed()?.stdout)),
        }
    }
}
