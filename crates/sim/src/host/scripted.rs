//! Lets a test choose how one of a host's commands goes wrong.

use super::Host;
use super::commands::Output;
use parking_lot::Mutex;

/// What a command does instead of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misbehavior {
    /// It exits with this status at once, and prints nothing to its standard output.
    Exits(u32),
    /// It reads all of its input, and then fails.
    RejectsInput,
    Hangs,
    /// It succeeds with this line of output.
    Prints(&'static str),
}

/// The misbehaving commands of a host, each by a part of its line.
#[derive(Default)]
pub(super) struct Scripts(Mutex<Vec<(String, Misbehavior)>>);

impl Host {
    /// Makes each command line that contains `part` misbehave.
    pub fn script_command(&self, part: &str, misbehavior: Misbehavior) {
        self.inner.scripts.0.lock().push((part.to_owned(), misbehavior));
    }

    pub(super) fn misbehavior(&self, line: &str) -> Option<Misbehavior> {
        let scripts = self.inner.scripts.0.lock();
        scripts.iter().find(|(part, _)| line.contains(part)).map(|(_, misbehavior)| *misbehavior)
    }
}

impl Misbehavior {
    pub(super) fn reads_input(self) -> bool {
        self == Self::RejectsInput
    }

    pub(super) async fn output(self) -> Output {
        match self {
            Self::Exits(status) => Output::failure(status, "scripted exit"),
            Self::RejectsInput => Output::failure(1, "No space left on device"),
            Self::Prints(line) => Output::line(line),
            Self::Hangs => std::future::pending().await,
        }
    }
}
