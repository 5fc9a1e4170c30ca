//! A message of a drain that has not been emitted yet.

use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{PodKey, RunChange};

#[derive(Debug)]
pub(super) struct LogMessage {
    pub text: String,
    pub is_warning: bool,
    pub topic: Option<NoteTopic>,
}

impl LogMessage {
    pub(super) fn info(text: String) -> Self {
        Self { text, is_warning: false, topic: None }
    }

    pub(super) fn warning(text: String) -> Self {
        Self { text, is_warning: true, topic: None }
    }

    pub(super) fn request(text: String) -> Self {
        Self { text, is_warning: false, topic: Some(NoteTopic::Request) }
    }

    pub(super) fn refusal(pod: &PodKey, text: String) -> Self {
        Self { text, is_warning: true, topic: Some(NoteTopic::Refusal(pod.clone())) }
    }

    pub(super) fn into_change(self, step: usize) -> RunChange {
        RunChange::Noted { step, text: self.text, warn: self.is_warning, is_output: false, topic: self.topic }
    }
}
