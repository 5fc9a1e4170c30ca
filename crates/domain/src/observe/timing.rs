//! The time scales of observation. They decide when something is read or reported, and how long it is awaited.

use std::time::Duration;

/// How far two watches, or a controller's two actions, can be apart although they belong to one moment.
pub const WATCH_LAG: Duration = Duration::from_secs(5);
/// A shorter state is normal while pods move, so it is neither reported nor trusted.
pub const BLIP: Duration = Duration::from_secs(10);
/// A kubelet or a tool that is working shows that within this time.
pub const QUIET: Duration = Duration::from_secs(30);
/// Stopping, moving or starting a pod ordinarily takes less.
pub const POD_MOVE: Duration = Duration::from_mins(1);
/// One phase of a node's update ordinarily takes less.
pub const NODE_PHASE: Duration = Duration::from_mins(5);
/// So does a whole node, with the pause after it. This is also the validation timeout of kops.
pub const NODE_UPDATE: Duration = Duration::from_mins(15);
/// A tool that still has work acts within this time. By default, kured checks once an hour.
pub const TOOL_PERIOD: Duration = Duration::from_mins(90);
