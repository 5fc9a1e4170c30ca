//! Reads from a rebooted host why its node is not healthy, and logs each finding once.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::health::startup::{HostLogLines, LinkState, NodeReports, StartupChain};
use pitstop_domain::observe::impact::ComponentFault;
use pitstop_domain::{NodeName, Stamp};
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(20);

pub(in crate::step) struct BootTrace {
    pub chain: Option<StartupChain>,
    last_read: Stamp,
    logged: BTreeSet<String>,
}

/// Lets every reading of the host, including the console's own, show what the reboot has changed.
pub(in crate::step) fn remember_boot(ctx: &StepContext) {
    if let (Some(hosts), Some(node), Some(facts)) =
        (&ctx.backends().hosts, &ctx.step.node, ctx.checkpoint().boot.host_before)
    {
        hosts.remember_boot(node, facts);
    }
}

impl BootTrace {
    pub(in crate::step) fn new(ctx: &StepContext) -> Self {
        remember_boot(ctx);
        Self { chain: None, last_read: now(), logged: BTreeSet::new() }
    }

    pub(in crate::step) fn is_due(&self) -> bool {
        now().since(self.last_read) >= INTERVAL
    }

    pub(in crate::step) async fn read(&mut self, ctx: &StepContext, reports: &NodeReports) {
        self.last_read = now();
        let Some(hosts) = ctx.backends().ssh_hosts_of(&reports.node) else { return };
        let chain = Box::pin(hosts.trace_startup(reports)).await;

        if let Some(link) = chain.broken()
            && self.logged.insert(link.name.clone())
        {
            ctx.warn(format!("{}{}", link.text, prefixed("; ", chain.unreadable.as_ref()))).await;
        }
        for line in chain.describe_host() {
            // The ages in a line change with every reading.
            if self.logged.insert(line.replace(|ch: char| ch.is_ascii_digit(), "")) {
                ctx.warn(line).await;
            }
        }
        record_faults(ctx, &reports.node.name, &chain);
        self.chain = Some(chain);
    }

    pub(in crate::step) fn host_log(&self) -> Option<Box<HostLogLines>> {
        self.chain.as_ref().map(|chain| Box::new(chain.errors.clone()))
    }
}

/// Journals which component is broken and which works again, for the run's summary.
fn record_faults(ctx: &StepContext, node: &NodeName, chain: &StartupChain) {
    let known = ctx.shared.with_impact(|impact| impact.faults.clone());
    let mut faults = known.clone();
    for fault in faults.iter_mut().filter(|fault| fault.until.is_none()) {
        if chain.links.iter().any(|link| link.name == fault.component && link.state == LinkState::Up) {
            fault.until = Some(now());
        }
    }

    if let Some(link) = chain.broken() {
        match faults.iter_mut().find(|fault| fault.until.is_none() && fault.component == link.name) {
            // A node can be Ready without the component, so a later step waits for it again.
            Some(fault) => fault.step = ctx.index,
            None => faults.push(ComponentFault {
                node: node.clone(),
                component: link.name.clone(),
                text: link.text.clone(),
                step: ctx.index,
                from: now(),
                until: None,
            }),
        }
    }

    // A journal that cannot be written stops the run at its next change.
    if faults != known
        && let Err(failure) = ctx.save(|checkpoint| checkpoint.impact.faults = faults)
    {
        tracing::warn!("could not record a fault: {}", failure.to_line());
    }
}
