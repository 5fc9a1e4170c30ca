//! The data disk of the etcd member on a host.

use super::Host;
use super::commands::{Caller, Output};

/// Returns the free KiB at `path`, if it is on a data disk that the scenario limits.
pub(super) fn free_kib(host: &Host, path: &str) -> Option<u64> {
    let etcd = host.inner.etcd.as_ref().filter(|_| path.starts_with("/var/lib/etcd"))?;
    etcd.disk_free_kib(host.machine().name())
}

/// Implements `find /var/lib/etcd/member/snap -name 'db.tmp*'`.
pub(super) fn temp_files(host: &Host, caller: &Caller) -> Output {
    if !caller.is_root {
        return Output::failure(1, "find: '/var/lib/etcd/member/snap': Permission denied");
    }
    let file = host.inner.etcd.as_ref().and_then(|etcd| etcd.temp_file(host.machine().name()));
    file.map_or_else(Output::default, Output::line)
}
