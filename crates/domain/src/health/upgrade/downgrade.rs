//! Detects an upgrade that would replace etcd with an older version, which cannot open the newer data.

use super::{Component, Image};
use crate::base::offender::Offender;
use crate::base::version::parse_version;

/// Returns the problem and its remedy if `images`, which kubeadm would deploy, contain an etcd older than a
/// running member.
pub fn etcd_downgrade(components: &[Component], images: &[Image]) -> Option<Offender> {
    let image = images.iter().find(|image| image.name == "etcd")?;
    let members = components.iter().filter(|component| component.name == "etcd");
    let newest = members.max_by_key(|member| parse_version(&member.version))?;
    let now = &newest.version;
    let then = &image.version;
    (parse_version(then)? < parse_version(now)?).then(|| {
        Offender::new("Component", "etcd", format!("would be downgraded from {now} to {then}")).hint(format!(
            "set etcd.local.imageTag to {now} or newer in ConfigMap kube-system/kubeadm-config, then retry"
        ))
    })
}
