//! Keeps a node cordoned while a mount that held one of its volumes is missing.

use crate::check::gate::GateInput;
use crate::context::StepContext;
use crate::context::host_access::with_host;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::host::volume::VolumeMount;
use pitstop_domain::{Failure, Gate, GateId, NodeName, NodeRow, Offender, Verdict};
use std::time::Duration;
use tokio::time::Instant;

/// A reading can take a host pod, so a result is reused for this long.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// The `volume-mounts` check of one node, over the readings of a step.
#[derive(Default)]
pub(in crate::step) struct MountCheck {
    /// The last result, with its time and the boot that it is about.
    latest: Option<(Instant, String, Gate)>,
}

impl MountCheck {
    /// Evaluates and publishes the check of the step's node. Returns `None` if no volume had a mount.
    pub(in crate::step) async fn verify(&mut self, ctx: &StepContext, input: &GateInput) -> Option<Gate> {
        let expected = ctx.checkpoint().boot.volume_mounts;
        let row = input.target().filter(|_| !expected.is_empty())?;

        self.latest.take_if(|(at, boot, _)| at.elapsed() >= READ_INTERVAL || *boot != row.boot_id);
        if self.latest.is_none() {
            let gate = judge(&row.name, &expected, Box::pin(read_missing(ctx, row, &expected)).await);
            self.latest = Some((Instant::now(), row.boot_id.clone(), gate));
        }

        let (.., gate) = self.latest.clone()?;
        let gate = ctx.shared.accepted.apply(gate, ctx.step.kind).with_deadline(ctx.deadline);
        ctx.emit_gates(std::slice::from_ref(&gate)).await;
        Some(gate)
    }
}

async fn read_missing(
    ctx: &StepContext,
    row: &NodeRow,
    expected: &[VolumeMount],
) -> Result<Vec<VolumeMount>, Failure> {
    let hosts =
        ctx.backends().hosts_of(row).ok_or_else(|| failure!(Local, "host access is not configured"))?;
    Ok(with_host(ctx, row, hosts.find_missing_mounts(row, expected)).await??)
}

fn judge(node: &NodeName, expected: &[VolumeMount], missing: Result<Vec<VolumeMount>, Failure>) -> Gate {
    let id = GateId::VolumeMounts;
    let accept = format!("add --accept {id}=\"REASON\"");
    let missing = match missing {
        Ok(missing) => missing,
        Err(failure) => {
            let evidence =
                format!("the mounts of {node} are unknown ({failure}); restore the access, or {accept}");
            return id.gate(Verdict::Unknown, evidence, now());
        }
    };

    let offender = |mount: &VolumeMount| {
        let problem =
            format!("is not mounted on {node} as before, so volume {} lacks its data", mount.volume);
        let hint =
            format!("mount it again before any uncordon; to start its pods without that data, {accept}");
        Offender::new("Mount", mount.point.as_str(), problem).hint(hint).on_node(Some(node))
    };
    let points = join(expected.iter().map(|mount| &mount.point), ", ");
    id.result(missing.iter().map(offender).collect(), format!("mounted again: {points}"), now())
}
