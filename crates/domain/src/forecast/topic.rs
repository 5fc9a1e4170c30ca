//! The subjects under which the summary of a run lists what it has found.

use serde::{Deserialize, Serialize};

enum_table! {
    /// What an entry of a summary is about, in the order of the entries.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Topic {
        /// Which nodes a roll selects.
        Nodes => "Nodes",
        /// One cause keeps the replacements of several applications from being created.
        NoNewPods => "Blocked",
        /// No option allows the eviction.
        Refused => "Refused",
        Blocked => "Blocked",
        Remedies => "Remedies",
        /// The API server is down during the reboot.
        Outage => "Outage",
        Backup => "Backup",
        /// An `emptyDir` that is classified as data.
        DataLost => "Erases",
        /// One of unknown content.
        FilesLost => "Erases",
        /// A pod moves away from the data in its `hostPath`.
        DataLeft => "Abandons",
        FilesLeft => "Abandons",
        Deleted => "Deleted",
        DaemonSets => "DaemonSets",
        JobFails => "Job fails",
        /// An application's last pod stays, because no other replica works.
        LastPod => "Last pod",
        NoCapacity => "No room",
        Downtime => "Downtime",
        Pinned => "Pinned",
        /// A DaemonSet that is an application stops with its node.
        StoppedDaemon => "Pinned",
        Preempts => "Preempts",
        Unknown => "Unknown",
        NewNode => "New node",
        ShortGap => "Short gap",
        Surge => "Surge",
        NoSurge => "No surge",
        AtRisk => "At risk",
        Degraded => "Degraded",
        Returns => "Returns",
        WorkLost => "Work lost",
        Bypasses => "Bypasses",
        WaitsFor => "Waits for",
        /// All that kept answers accept.
        Kept => "Kept",
        Warning => "Warning",
        Impact => "Impact",
        Autoscaler => "Autoscaler",
        Hint => "Hint",
        /// The operators' reports that the run waits for.
        AwaitedOwners => "Waits for",
        Owners => "Owners",
        /// The systems whose health no operator reports.
        Unchecked => "Unchecked",
        Checks => "Checks",
        NextBoot => "Next boot",
        Safeguards => "Safeguards",
        Accepted => "Accepted",
        Wait => "Wait",
        Traffic => "Traffic",
        Cleanup => "Cleanup",
        /// The pods that a remedy moves.
        Pods => "Pods",
        Quorum => "etcd",
        AcceptedOutage => "Outage",
        Time => "Time",
        Window => "Window",
        /// A risk of the run that the forecast does not show.
        Risk => "Warning",
        Versions => "Versions",
        History => "History",
        /// Where the snapshot is stored.
        Snapshot => "Backup",
        Excluded => "Excluded",
        Components => "Components",
        /// What was not checked.
        Note => "Note",
    }

    pub fn label(self) -> &'static str;
}

impl Topic {
    /// Returns whether the cluster must be repaired first. No printed command leads around that.
    pub fn is_obstacle(self) -> bool {
        matches!(self, Self::NoNewPods | Self::Refused | Self::Blocked | Self::LastPod)
    }
}
