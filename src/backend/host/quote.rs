//! Quotes arguments into a command line for the shell that sshd starts.

use crate::backend::error::Error;
use crate::domain::report::FailureKind;
use crate::domain::shell;

/// Joins `argv` so that a POSIX shell splits it back into the same arguments. Fails if it is empty or contains a NUL
/// byte.
pub(super) fn command(argv: &[&str]) -> Result<String, Error> {
    if argv.is_empty() || argv.iter().any(|word| word.contains('\0')) {
        return Err(Error::new(FailureKind::Local, "run", "", "a command needs words, without NUL"));
    }
    Ok(shell::line(argv))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_words_without_nul() {
        let line = command(&["sudo", "-n", "a b"]).expect("command");
        assert_eq!(line, "sudo -n 'a b'");
        assert!(command(&[]).is_err() && command(&["a\0b"]).is_err());
    }
}
