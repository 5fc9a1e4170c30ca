//! A program that the node needs, with its command line and the time of its start.

use super::reading::{File, Reading};

/// File times and start times are both rounded to seconds, and the latter is computed from the uptime.
const CLOCK_SLACK_SECONDS: i64 = 2;
/// The unit of times in `/proc`, on every architecture that Kubernetes supports.
const TICKS_PER_SECOND: i64 = 100;

#[derive(Debug, Clone, Default)]
pub(super) struct Component {
    pub name: String,
    /// By the host's clock, or `None` if it is not known to run.
    pub started: Option<i64>,
    /// The host replaces the values that no rule uses.
    pub argv: Vec<String>,
    pub cgroups: String,
    /// For a container, the path of each mount inside it and on the host.
    pub volumes: Option<Vec<(String, String)>>,
}

impl Component {
    /// Describes the oldest process of the program `name`, or the one with that ID.
    pub(super) fn running(host: &Reading, name: &str) -> Self {
        // The kernel keeps 15 bytes of a process's name.
        let mut lines = host.get("process", name.get(..15).unwrap_or(name)).unwrap_or_default().lines();
        let ticks: Option<i64> =
            lines.next().and_then(|stat| stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok());
        Self {
            name: name.to_owned(),
            started: ticks.map(|ticks| host.booted() + ticks / TICKS_PER_SECOND),
            cgroups: lines.next().unwrap_or_default().to_owned(),
            argv: lines.map(str::to_owned).collect(),
            volumes: None,
        }
    }

    /// Iterates over the names and values of the flags, in either of their spellings.
    pub(super) fn flags(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        self.argv.iter().enumerate().filter_map(|(index, argument)| {
            let flag = argument.strip_prefix("--")?;
            let next = self.argv.get(index + 1).filter(|next| !next.starts_with('-'));
            Some(flag.split_once('=').unwrap_or((flag, next.map_or("true", String::as_str))))
        })
    }

    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        self.flags()
            .rfind(|(flag, _)| *flag == name)
            .map(|(_, value)| value)
            .filter(|value| !value.is_empty())
    }

    /// Returns where a path of the component is on the host, or `None` if it is in its image or relative.
    pub(super) fn host_path(&self, path: &str) -> Option<String> {
        if !path.starts_with('/') || path.contains(['$', ',']) {
            return None;
        }
        let Some(volumes) = &self.volumes else { return Some(path.to_owned()) };

        let mounts = volumes.iter().filter_map(|(inside, outside)| Some((outside, below(path, inside)?)));
        let (outside, rest) = mounts.min_by_key(|(_, rest)| rest.len())?;
        (!outside.is_empty()).then(|| format!("{}{rest}", outside.trim_end_matches('/')))
    }

    /// Returns whether the file was written after the component read it.
    pub(super) fn predates(&self, file: File<'_>) -> bool {
        self.started.is_some_and(|started| file.modified > started + CLOCK_SLACK_SECONDS)
    }

    /// Returns whether the component has started with this very file. It then works, whatever a parser here
    /// says.
    pub(super) fn has_accepted(&self, file: File<'_>) -> bool {
        self.started.is_some_and(|started| file.modified.max(file.touched) <= started + CLOCK_SLACK_SECONDS)
    }
}

/// Returns the rest of `path` if it is `directory` or is in it.
pub(super) fn below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    path.strip_prefix(directory.trim_end_matches('/')).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}
