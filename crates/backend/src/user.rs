//! Determines the operating system user that runs this process.

use std::os::unix::fs::MetadataExt;

/// Returns the current user's name from `/etc/passwd`, or `uid-N` if it is not listed there.
///
/// Returns `None` if `/proc/self` cannot be read.
pub fn current_username() -> Option<String> {
    let uid = std::fs::metadata("/proc/self").ok()?.uid();
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    });
    Some(name.unwrap_or_else(|| format!("uid-{uid}")))
}
