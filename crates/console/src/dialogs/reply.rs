//! What a key does to a dialog.

use crate::model::Model;
use crate::update::msg::Effect;

/// The result of a dialog's `on_key`, which can change only the dialog itself. Anything else is an `Action`.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Reply<Action = ()> {
    Stay,
    Close,
    /// The dialog is still open when the action is performed.
    Act(Action),
}

impl<Action> Reply<Action> {
    /// Applies the reply of the topmost dialog.
    pub(super) fn apply(
        self,
        model: &mut Model,
        act: impl FnOnce(&mut Model, Action) -> Vec<Effect>,
    ) -> Vec<Effect> {
        match self {
            Self::Stay => Vec::new(),
            Self::Close => {
                model.dialogs.pop();
                Vec::new()
            }
            Self::Act(action) => act(model, action),
        }
    }
}

/// The `act` of a dialog that has no action.
pub(super) fn no_action(_: &mut Model, (): ()) -> Vec<Effect> {
    Vec::new()
}
