//! Implements `pitstop runner watchdog`, which inspects the Jobs of its namespace once and sends what it
//! finds.

use super::Job;
use crate::cli::GlobalFlags;
use crate::commands::connect;
use crate::domain::base::secret::clean;
use crate::domain::{Exit, Failure, Notice};
use crate::engine::session::job::watchdog::Watchdog;
use crate::output::print_notice;
use crate::setup::Environment;

/// Fails if a notification cannot be delivered. The next inspection then repeats it.
pub(super) async fn run(global: &GlobalFlags) -> Result<Exit, Failure> {
    let identity = Job::from_variables(&|name| std::env::var(name).ok())?.identity;
    let namespace = identity.namespace.clone();
    let environment = Environment::new(global)?;
    let mut backends = connect(&environment).await?;
    let notifier = environment.notifier(true)?;
    backends.settings.holder = identity.holder();
    backends.settings.runner = Some(identity);

    let policy = environment.policy(&backends.cluster);
    let watchdog = Watchdog { backends: &backends, policy: &policy, namespace: &namespace };
    let alarms = Box::pin(watchdog.inspect()).await?;
    if alarms.is_empty() {
        print_notice("nothing to report");
    }

    let mut result = Ok(Exit::Done);
    for alarm in alarms {
        let text = clean(&format!("{}: {}", policy.context, alarm.notice.text));
        print_notice(&text);
        let notice = Notice { cause: alarm.notice.cause, text };
        let deliver = async {
            if notifier.is_enabled_for(&notice) {
                notifier.post(&notice).await?;
            }
            watchdog.acknowledge(&alarm).await
        };
        if let Err(failure) = deliver.await {
            result = Err(failure);
        }
    }
    result
}
