//! What the last boot proves. What came up during it, unaided and under today's conditions, will do so again.

use super::reading::Reading;
use super::units::Unit;
use std::time::Duration;

/// A boot counts as over after this time, even if one of its jobs never ends.
const LONGEST_BOOT: Duration = Duration::from_mins(10);

/// A file or directory under `/etc` or `/boot` that has changed since the boot.
pub(super) struct Change<'a> {
    pub path: &'a str,
    pub time: i64,
    pub is_directory: bool,
}

#[derive(Clone, Copy)]
pub(super) struct LastBoot<'a>(pub &'a Reading);

impl<'a> LastBoot<'a> {
    fn finished_after(self) -> Option<Duration> {
        Unit::query(self.0, "")?.time("Finish")
    }

    pub(super) fn has_finished(self) -> bool {
        self.finished_after().is_some()
    }

    fn length(self) -> Duration {
        self.finished_after().unwrap_or(LONGEST_BOOT)
    }

    /// A first boot installs the host, in ways that no later one repeats.
    fn was_first(self) -> bool {
        self.0.stat("/etc/machine-id").found().is_some_and(|file| file.modified > self.0.booted() + 1)
    }

    /// Returns whether the unit's current start was a part of the boot.
    pub(super) fn has_started(self, unit: Unit<'_>) -> bool {
        unit.is_active() && unit.time("InactiveExit").is_some_and(|time| time <= self.length())
    }

    /// Returns whether the unit has stopped since the end of the boot.
    pub(super) fn precedes_stop_of(self, unit: Unit<'_>) -> bool {
        unit.time("InactiveEnter").is_some_and(|time| time > self.length())
    }

    /// Returns the host's time after which no boot has tested a change. A boot's own writes are no change.
    pub(super) fn tested_until(self) -> i64 {
        let has_finished = self.length() < LONGEST_BOOT;
        let length = if !self.was_first() && has_finished { self.length() } else { Duration::ZERO };
        // Both times are rounded to seconds.
        self.0.time_of(length) + 1
    }

    pub(super) fn has_tested(self, path: &str) -> bool {
        self.0.stat(path).found().is_some_and(|file| file.touched <= self.tested_until())
    }

    /// Returns the host's list of changes, once the time of the boot is known.
    pub(super) fn listing(self) -> Option<&'a str> {
        let since = self.tested_until();
        self.0.get("host", "")?;
        self.0.get("changes", &since.to_string())
    }

    pub(super) fn changes(self) -> impl Iterator<Item = Change<'a>> {
        self.listing().unwrap_or_default().lines().filter_map(|line| {
            let (kind, rest) = line.split_once(' ')?;
            let (time, path) = rest.split_once(' ')?;
            Some(Change {
                path: path.trim_end_matches('/'),
                time: time.parse().ok()?,
                is_directory: kind == "d",
            })
        })
    }

    /// Returns whether no unit has been enabled or disabled since.
    pub(super) fn has_same_enabled_units(self) -> bool {
        // Removing the last link of a target also removes its directory.
        let holds_links = |path: &str| {
            path == "/etc/systemd/system" || matches!(path.rsplit('.').next(), Some("wants" | "requires"))
        };
        !self.was_first()
            && self.has_tested("/etc/systemd/system/multi-user.target.wants")
            && !self.changes().any(|change| holds_links(change.path))
    }

    /// Returns the units that run at every boot and can start `name`, as a provider's agent does.
    pub(super) fn starters_of(self, name: &str) -> impl Iterator<Item = &'a str> {
        let own = format!("{name}.service");
        self.0.get("starters", name).unwrap_or_default().lines().filter(move |unit| *unit != own)
    }

    /// Returns the units and files whose commands at boot match an extended regular expression.
    pub(super) fn scripts_with(self, pattern: &str) -> Vec<&'a str> {
        self.0.get("mentions", pattern).unwrap_or_default().lines().collect()
    }
}
