//! The answer to a yes-or-no question about the cluster, which can also be unknown.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Answer {
    Yes,
    No,
    #[default]
    Unknown,
}

impl From<bool> for Answer {
    fn from(is_so: bool) -> Self {
        if is_so { Self::Yes } else { Self::No }
    }
}

impl From<Option<bool>> for Answer {
    fn from(reading: Option<bool>) -> Self {
        reading.map_or(Self::Unknown, Self::from)
    }
}
