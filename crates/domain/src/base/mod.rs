//! Values that do not depend on the state of a cluster: IDs, time, text, labels, selectors, commands, secrets
//! and failures.

pub mod answer;
pub mod clock_offset;
pub mod command;
pub mod decode;
pub mod document;
pub mod failure;
pub mod ids;
pub(crate) mod labels;
pub mod log;
pub(crate) mod memo;
pub mod offender;
pub mod secret;
pub mod selector;
pub mod shared;
pub mod shell;
pub mod table;
pub mod text;
pub mod time;
pub mod typo;
pub mod version;
