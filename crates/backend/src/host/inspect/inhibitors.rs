//! Parses `systemd-inhibit --list` to find what blocks or delays a shutdown.
//!
//! The output is a table, or paragraphs before systemd 240 (as on RHEL 8).

use super::readiness::{blocker, successful_stdout, warning};
use crate::Result;
use crate::host::CommandOutput;
use pitstop_domain::HostFinding;
use pitstop_domain::base::text::sanitize;

/// The operations that can be inhibited (`systemd-inhibit --what`).
const LOCK_TYPES: [&str; 8] = [
    "shutdown",
    "sleep",
    "idle",
    "handle-power-key",
    "handle-suspend-key",
    "handle-hibernate-key",
    "handle-lid-switch",
    "handle-reboot-key",
];

/// Returns a finding for each inhibitor that blocks shutdown. If `systemd-inhibit` failed, reports the state
/// as unknown.
pub(super) fn evaluate(output: &CommandOutput) -> Result<Vec<HostFinding>> {
    let blocking = shutdown_inhibitors(successful_stdout(output)?.unwrap_or_default(), "block");
    let mut findings: Vec<HostFinding> =
        blocking.iter().map(|who| blocker("inhibitor", format!("shutdown is inhibited: {who}"))).collect();
    if output.status == Some(1) {
        let text = format!("could not check shutdown inhibitors: {}", sanitize(&output.failure_reason()));
        findings.push(warning("inhibitor", text));
    }
    Ok(findings)
}

/// Returns the inhibitors that delay shutdown.
pub(super) fn delay_inhibitors(list: &str) -> Vec<String> {
    shutdown_inhibitors(list, "delay")
}

/// Returns the shutdown inhibitors in `list` that have the given mode.
fn shutdown_inhibitors(list: &str, mode: &str) -> Vec<String> {
    let is_shutdown = |what: &str| what.split(':').any(|part| part == "shutdown");
    let mut inhibitors = Vec::new();
    let mut paragraph = Paragraph::default();
    for line in list.lines().map(str::trim) {
        match line.split_once(": ") {
            Some(("Who", who)) => paragraph = Paragraph { who, ..Paragraph::default() },
            Some(("What", what)) => paragraph.what = what,
            Some(("Why", why)) => paragraph.why = why,
            Some(("Mode", found_mode)) if found_mode == mode && is_shutdown(paragraph.what) => {
                inhibitors.push(sanitize(&format!("{}: {}", paragraph.who, paragraph.why)));
            }
            _ => {
                let fields: Vec<&str> = line.split_whitespace().collect();
                if fields.last() == Some(&mode) && what_column(&fields).is_some_and(is_shutdown) {
                    inhibitors.push(sanitize(&fields.join(" ")));
                }
            }
        }
    }
    inhibitors
}

/// One inhibitor in the paragraph format.
#[derive(Default)]
struct Paragraph<'a> {
    who: &'a str,
    what: &'a str,
    why: &'a str,
}

/// Returns the WHAT column of a table row: the first list of lock types after the free-text WHO column and
/// UID, USER, PID and COMM.
fn what_column<'a>(fields: &[&'a str]) -> Option<&'a str> {
    let is_number = |field: &str| field.chars().all(|c| c.is_ascii_digit());
    let ids = fields.windows(3).position(|ids| is_number(ids[0]) && is_number(ids[2]))?;
    let is_list = |field: &&&str| field.split(':').all(|part| LOCK_TYPES.contains(&part));
    fields.iter().skip(ids + 4).find(is_list).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocking(list: &str) -> Vec<String> {
        shutdown_inhibitors(list, "block")
    }

    #[test]
    fn parses_table_format() {
        let row = "Unattended Upgrades Shutdown 0 root 512 unattended-upgr shutdown:sleep Stop ongoing upgrades block";
        assert_eq!(blocking(row), [row]);
        assert_eq!(blocking(&row.replace("block", "delay")), Vec::<String>::new());

        for other in [
            "UPower 0 root 812 upowerd sleep Pause device polling block",
            "Backup 0 root 812 backup sleep Wait for the shutdown of tapes block",
            "GNOME Shell 1000 ann 2112 gnome-shell handle-power-key:idle a shutdown dialog block",
            "WHO UID USER PID COMM WHAT WHY MODE",
            "No inhibitors.",
            "1 inhibitors listed.",
            "",
        ] {
            assert_eq!(blocking(other), Vec::<String>::new(), "{other}");
        }
    }

    #[test]
    fn parses_paragraph_format() {
        let list = "     Who: NetworkManager (UID 0/root, PID 913/NetworkManager)\n    What: sleep\n     Why: NetworkManager needs to turn off networks\n    Mode: delay\n\n     \
                    Who: RPM (UID 0/root, PID 4242/dnf)\n    What: idle:sleep:shutdown\n     Why: Transaction running: 3 packages\n    Mode: block\n\n2 inhibitors listed.\n";
        assert_eq!(blocking(list), ["RPM (UID 0/root, PID 4242/dnf): Transaction running: 3 packages"]);
        assert_eq!(blocking(&list.replace("Mode: block", "Mode: delay")), Vec::<String>::new());
        assert_eq!(blocking(&list.replace(":shutdown", "")), Vec::<String>::new());
    }
}
