//! Describes the volumes that are attached to a node.

use pitstop_backend::Error;
use pitstop_backend::kube::Attachment;
use pitstop_domain::cmd;
use std::collections::BTreeSet;

pub(crate) const MAX_NAMED_VOLUMES: usize = 3;

/// Describes an attachment and, if it fails to detach, the cause and the fix.
pub(crate) fn describe(attachment: &Attachment) -> String {
    let Attachment { name, node, volume, detach_error } = attachment;
    let Some(error) = detach_error else { return format!("{volume} is still attached to {node}") };
    let inspect = cmd!("kubectl describe volumeattachment {}", name);
    format!(
        "{volume} fails to detach from {node} ({error}); repair its CSI driver or, if the disk no longer exists, remove the \
         attachment's finalizer: {inspect}"
    )
}

/// Adds a note for each attachment that is already failing to detach, and returns their names.
///
/// If the attachments could not be listed, that is noted only if it `matters` because pods on the nodes have
/// claims.
pub(crate) fn note_stuck(
    listed: Result<Vec<Attachment>, Error>,
    matters: bool,
    notes: &mut Vec<String>,
) -> BTreeSet<String> {
    if matters && let Err(error) = &listed {
        notes.push(format!("could not check whether volumes detach: {error}"));
    }
    let stuck: Vec<Attachment> =
        listed.into_iter().flatten().filter(|one| one.detach_error.is_some()).collect();
    notes.extend(
        stuck.iter().map(|one| format!("ignoring a volume that is already stuck; {}", describe(one))),
    );
    stuck.into_iter().map(|one| one.name).collect()
}
