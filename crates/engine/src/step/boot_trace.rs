//! Reads from a rebooted host why its node is not healthy, and logs each finding once.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::Stamp;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::health::startup::{HostLogLines, NodeReports, StartupChain};
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(20);

pub(super) struct BootTrace {
    pub chain: Option<StartupChain>,
    last_read: Stamp,
    logged: BTreeSet<String>,
}

impl BootTrace {
    pub(super) fn new(ctx: &StepContext) -> Self {
        // The console's own readings share this memory.
        if let (Some(hosts), Some(node), Some(facts)) =
            (&ctx.backends().hosts, &ctx.step.node, ctx.checkpoint().host_before)
        {
            hosts.remember_boot(node, facts);
        }
        Self { chain: None, last_read: now(), logged: BTreeSet::new() }
    }

    pub(super) fn is_due(&self) -> bool {
        now().since(self.last_read) >= INTERVAL
    }

    pub(super) async fn read(&mut self, ctx: &StepContext, reports: &NodeReports) {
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
        self.chain = Some(chain);
    }

    pub(super) fn host_log(&self) -> Option<Box<HostLogLines>> {
        self.chain.as_ref().map(|chain| Box::new(chain.errors.clone()))
    }
}
