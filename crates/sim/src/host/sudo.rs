//! Simulates `sudo -n` and the rules for what the SSH user may run without a password.

use super::commands::{Caller, Output};
use super::{Host, Sudo};
use crate::credentials::SSH_USER;

/// The only command that `Sudo::RebootOnly` allows.
const REBOOT_COMMAND: [&str; 2] = ["/usr/bin/systemctl", "reboot"];

/// Runs `sudo` with `arguments`.
pub async fn sudo(host: &Host, arguments: &[&str], stdin: &[u8]) -> Output {
    let sudo = host.faults().sudo;
    let options = arguments.iter().take_while(|argument| argument.starts_with('-')).count();
    let (options, command) = arguments.split_at(options);
    let list_flags = options.iter().filter(|option| option.starts_with("-l") || **option == "--list").count()
        + options.iter().filter(|option| **option == "-ll").count();

    if !options.iter().any(|option| matches!(*option, "-n" | "--non-interactive")) {
        return Output::failure(
            1,
            "sudo: a terminal is required to read the password; either use the -S option to read from \
             standard input or configure an askpass helper\nsudo: a password is required",
        );
    }

    if list_flags > 0 {
        return list_privileges(host, sudo, list_flags > 1, command);
    }
    if command.is_empty() || !is_passwordless(sudo, command) {
        return Output::failure(1, "sudo: a password is required");
    }
    Box::pin(host.execute(command, &Caller { is_root: true, stdin: stdin.to_vec() })).await
}

/// Returns `true` if `command` may run without a password.
fn is_passwordless(sudo: Sudo, command: &[&str]) -> bool {
    match sudo {
        Sudo::All => true,
        Sudo::RebootOnly => command == REBOOT_COMMAND || command == ["systemctl", "reboot"],
        Sudo::Password | Sudo::None => false,
    }
}

/// Implements `sudo -n -l [COMMAND]`, which requires a password unless a `NOPASSWD` entry exists.
fn list_privileges(host: &Host, sudo: Sudo, is_long: bool, command: &[&str]) -> Output {
    if matches!(sudo, Sudo::Password | Sudo::None) {
        return Output::failure(1, "sudo: a password is required");
    }
    if !command.is_empty() && !is_passwordless(sudo, command) {
        return Output::status(1);
    }

    let (users, commands) = match sudo {
        Sudo::RebootOnly => ("root", "/usr/bin/systemctl reboot"),
        _ => ("ALL", "ALL"),
    };

    if !command.is_empty() && !is_long {
        let program = command[0].rsplit('/').next().unwrap_or(command[0]);
        return Output::line(format!("/usr/bin/{program} {}", command[1..].join(" ")).trim_end().to_owned());
    }

    let name = host.machine().name();
    let entry = if is_long {
        format!(
            "\nSudoers entry: /etc/sudoers.d/ops\n    RunAsUsers: {users}\n    Options: !authenticate\n    Commands:\n\t{commands}\n"
        )
    } else {
        format!("    ({users}) NOPASSWD: {commands}\n")
    };

    Output::text(format!(
        "Matching Defaults entries for {SSH_USER} on {name}:\n    env_reset, mail_badpass, use_pty\n\n\
         User {SSH_USER} may run the following commands on {name}:\n{entry}"
    ))
}
