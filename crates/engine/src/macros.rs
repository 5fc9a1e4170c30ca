//! Shorthands for building a [`Failure`](pitstop_domain::Failure) with a formatted message.

/// Builds a `Failure` from the name of a `FailureKind` and the arguments of `format!`.
macro_rules! failure {
    ($kind:ident, $($message:tt)+) => {
        pitstop_domain::Failure::new(pitstop_domain::FailureKind::$kind, format!($($message)+))
    };
}

/// Returns early with a [`failure!`].
macro_rules! bail {
    ($($arguments:tt)+) => {
        return Err(failure!($($arguments)+))
    };
}
