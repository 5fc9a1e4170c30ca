//! The verbs that change objects, with their admission and validation.

pub(super) mod admission;
pub(super) mod apply;
pub(super) mod create;
pub(super) mod deletion;
pub(super) mod fields;
pub(super) mod patch;
pub mod pod_admission;
pub(super) mod strategic;
pub(super) mod typed;
pub(super) mod validation;
pub mod webhook;
pub(super) mod write;
