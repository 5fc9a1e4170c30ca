//! Cancellation of waits.

use tokio_util::sync::CancellationToken;

/// Awaits `work`, or returns `None` once `cancel` is cancelled. Unlike `run_until_cancelled`, this never
/// polls `work` after the cancellation, so it cannot send another request.
pub(crate) async fn unless_cancelled<T>(
    cancel: &CancellationToken,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = cancel.cancelled() => None,
        output = work => Some(output),
    }
}
