//! Executes the effects with which the console resolves the blocks of another tool's update.

use super::{Executor, catch_panic, not_connected};
use crate::console::{Model, Msg};
use crate::domain::observe::watched_update::assistance::Errand;
use crate::engine::session::assistant::{self, Assistant};
use tokio::sync::mpsc::channel;

impl Executor {
    pub(super) fn offer_assistance(&self, model: &Model) -> Option<Msg> {
        let generation = self.generation;
        let Some(connection) = &self.connection else {
            return Some(Msg::AssistanceOffered(generation, Box::new(Err(not_connected()))));
        };
        let (backends, policy, tx) =
            (connection.backends.clone(), model.setup.policy.clone(), self.tx.clone());
        tokio::spawn(async move {
            let work = backends.cluster.command_target().scope(assistant::offer(&backends, &policy, None));
            let offer = catch_panic(work).await;
            let _ = tx.send(Msg::AssistanceOffered(generation, Box::new(offer))).await;
        });
        None
    }

    pub(super) fn perform_errand(&mut self, errand: Errand, model: &Model) -> Option<Msg> {
        let backends = self.connection.as_ref()?.backends.clone();
        let policy = model.setup.policy.clone();
        let permit = model.watch.permit.as_ref()?.clone();
        let context = policy.context.clone();
        let (news, mut inbox) = channel(1);
        let assistant = Assistant { backends, policy, permit, stop: self.stop_errands.clone(), news };

        let tx = self.tx.clone();
        let forward = async move {
            while let Some(news) = inbox.recv().await {
                let _ = tx.send(Msg::ErrandNews(context.clone(), news)).await;
            }
        };
        self.errands.spawn(async move {
            tokio::join!(Box::pin(assistant.perform(errand)), forward);
        });
        None
    }
}
