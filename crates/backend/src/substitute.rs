//! Lets a simulation replace local programs, such as hooks and `ipmitool`, which cannot run in virtual time.

use futures::future::BoxFuture;
use std::cell::RefCell;
use std::process::Output;
use tokio::process::Command;

type Substitute = Box<dyn Fn(Vec<String>) -> BoxFuture<'static, Output>>;

thread_local! {
    static SUBSTITUTE: RefCell<Option<Substitute>> = const { RefCell::new(None) };
}

/// Makes this thread call `run` with a program's arguments instead of starting the program.
pub fn substitute_on_thread(run: impl Fn(Vec<String>) -> BoxFuture<'static, Output> + 'static) {
    SUBSTITUTE.set(Some(Box::new(run)));
}

/// Starts the substitute for `command`, if this thread has one.
pub(crate) fn start(command: &Command) -> Option<BoxFuture<'static, Output>> {
    let args = || command.as_std().get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    SUBSTITUTE.with_borrow(|substitute| substitute.as_ref().map(|run| run(args())))
}
