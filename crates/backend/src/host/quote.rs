//! Quotes arguments into a command line for the shell that sshd starts.

use crate::{Error, Result};
use pitstop_domain::base::shell;

/// Joins `argv` so that a POSIX shell splits it back into the same arguments. Fails if it is empty or
/// contains a NUL byte.
pub(super) fn join_args(argv: &[&str]) -> Result<String> {
    if argv.is_empty() || argv.iter().any(|arg| arg.contains('\0')) {
        return Err(Error::local("run", "", "command is empty or contains a NUL byte"));
    }
    Ok(shell::join(argv))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_args_and_rejects_empty_or_nul() {
        let line = join_args(&["sudo", "-n", "a b"]).expect("command");
        assert_eq!(line, "sudo -n 'a b'");
        assert!(join_args(&[]).is_err() && join_args(&["a\0b"]).is_err());
    }
}
