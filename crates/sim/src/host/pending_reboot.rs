//! The files from which a client can tell that a host needs a reboot.

use super::Host;
use super::commands::{Output, join_lines};

pub(super) const HINT_MARKER: &str = "/run/smart-restart/reboot-hint-marker";

impl Host {
    /// Implements `ls /lib/modules`.
    pub(super) fn list_kernels(&self) -> Output {
        match self.faults().installed_kernels {
            Some(kernels) => Output::text(join_lines(kernels)),
            None => Output::line(self.kernel()),
        }
    }

    /// Implements `stat -c '%W %Y %n'` for marker files and kernels, on a file system without birth times.
    pub(super) fn stat_times(&self, paths: &[&str]) -> Output {
        let faults = self.faults();
        let modified = self.inner.created.saturating_sub_unsigned(faults.pending_for);
        let is_kernel = |name: &str| faults.installed_kernels.iter().flatten().any(|kernel| kernel == name);
        let exists = |path: &&&str| {
            self.system_file(path).is_some() || path.strip_prefix("/lib/modules/").is_some_and(is_kernel)
        };
        let (present, missing): (Vec<&str>, Vec<&str>) = paths.iter().partition(exists);
        let errors =
            missing.iter().map(|path| format!("stat: cannot statx '{path}': No such file or directory"));
        Output {
            stderr: join_lines(errors).into_bytes(),
            status: u32::from(!missing.is_empty()),
            ..Output::text(join_lines(present.iter().map(|path| format!("0 {modified} {path}"))))
        }
    }
}
