//! A notification arrives although the webhook fails at first, and none is false.

use super::{Ended, SMALL, Site};
use crate::headless::start_failing_webhook_server;

fn notifications(config: &str, statuses: &'static [u16]) -> Vec<String> {
    let site = Site::new(SMALL);
    site.configure(config);
    let (webhook, messages) = start_failing_webhook_server(statuses);
    assert_eq!(Ended::of(site.command("reboot worker-1 --yes").env("PITSTOP_WEBHOOK", webhook)).code, 0);
    messages.try_iter().collect()
}

#[test]
fn notification_is_retried() {
    assert_eq!(notifications("", &[503, 429]).len(), 1);
}

#[test]
fn confirmed_run_reports_only_its_result() {
    assert_eq!(notifications("[notify]\nafter = '0s'", &[]).len(), 1);
}
