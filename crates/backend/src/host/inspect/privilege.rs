//! Determines whether the SSH user may reboot a host, based on sudo rules from files, LDAP or SSSD.
//!
//! Sources: sudo(8) and sudoers(5). The last matching rule wins.

use super::readiness::REBOOT_COMMAND;
use crate::Result;
use crate::host::{CommandOutput, HostTarget, Hosts};
use pitstop_domain::NodeRow;
use pitstop_domain::base::text::{matches_glob, sanitize};
use pitstop_domain::cluster::host::Privilege;

/// The prefixes that start an entry in the output of `sudo -l -l`.
const ENTRY_HEADERS: [&str; 3] = ["Sudoers entry:", "LDAP Role:", "SSSD Role:"];

/// Whether sudo would run a command without a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SudoVerdict {
    Allowed,
    Denied,
    /// The answer cannot be determined without running the command.
    Unknown,
}

impl Hosts {
    /// Queries whether the SSH user may run `sudo` with `args`, without running the command.
    pub async fn check_sudo(&self, node: &NodeRow, args: &[String]) -> SudoVerdict {
        let is_neutral = |arg: &&str| matches!(*arg, "-n" | "--non-interactive" | "-H" | "--");
        let args: Vec<&str> = args.iter().map(String::as_str).skip_while(is_neutral).collect();
        let variables = args.iter().take_while(|arg| !arg.starts_with('-') && arg.contains('=')).count();
        let command = &args[variables..];
        // Other options, such as `-u`, change which rules apply.
        if command.first().is_none_or(|program| program.starts_with('-')) {
            return SudoVerdict::Unknown;
        }

        let target = self.target(node);
        let query = [&["sudo", "-n", "-l", "--"], command].concat();
        let outputs = tokio::join!(
            self.run_in_c_locale(&target, &query),
            self.run_in_c_locale(&target, &["sudo", "-n", "-l", "-l"])
        );
        // Errors are dropped because they quote the command, which may contain secrets.
        let (Ok(answer), Ok(listing)) = outputs else { return SudoVerdict::Unknown };

        match sudo_verdict(&answer, &listing) {
            // Setting variables needs the SETENV tag, which the query does not test.
            SudoVerdict::Allowed if variables > 0 => SudoVerdict::Unknown,
            verdict => verdict,
        }
    }

    /// Determines whether the SSH user may reboot the host.
    ///
    /// No single sudo query is sufficient: `sudo -n true` fails if a rule covers only the reboot command,
    /// `sudo -n -l COMMAND` succeeds even if the rule requires a password, and the rule list contains several
    /// kinds of unexpanded patterns.
    pub(in crate::host) async fn check_privilege(&self, target: &HostTarget) -> Result<Privilege> {
        if self.uid(target).await? == 0 {
            return Ok(Privilege::Root);
        }

        match self.run_in_c_locale(target, &["sudo", "-n", "true"]).await?.status {
            Some(0) => return Ok(Privilege::Sudo),
            Some(127) => return Ok(Privilege::Doubtful("sudo is not installed".to_owned())),
            _ => {}
        }

        let command = ["sudo", "-n", "-l", REBOOT_COMMAND[0], REBOOT_COMMAND[1]];
        let (allowed, listing) = tokio::join!(
            self.run_in_c_locale(target, &command),
            self.run_in_c_locale(target, &["sudo", "-n", "-l", "-l"])
        );
        let allowed = allowed?;
        let listing = listing?;
        let is_passwordless =
            allowed.status == Some(0) && runs_without_password(&listing.stdout, &REBOOT_COMMAND.join(" "));
        if listing.status == Some(0) && is_passwordless {
            return Ok(Privilege::RebootOnly);
        }

        let rule = || format!("USER ALL=(root) NOPASSWD: {}", REBOOT_COMMAND.join(" "));
        let reason = match listing.status {
            Some(0) => format!("no passwordless sudo rule allows the reboot. Add {}", rule()),
            _ if listing.stderr.contains("password is required") => {
                format!("sudo requires a password. Add {}", rule())
            }
            _ if listing.stderr.contains("have a tty") => {
                "sudo requires a terminal (requiretty). Add Defaults:USER !requiretty to sudoers".to_owned()
            }
            _ => sanitize(&listing.failure_reason()),
        };
        Ok(Privilege::Doubtful(reason))
    }
}

/// Interprets the results of `sudo -l COMMAND` and `sudo -l -l`.
fn sudo_verdict(answer: &CommandOutput, listing: &CommandOutput) -> SudoVerdict {
    // A denial is silent in most versions. General warnings, such as an unresolvable host name, appear in
    // both outputs.
    let is_denial = |line: &str| line.contains("is not allowed to execute") || listing.stderr.contains(line);
    match (listing.status, answer.status) {
        (Some(0), Some(0)) if runs_without_password(&listing.stdout, answer.stdout.trim()) => {
            SudoVerdict::Allowed
        }
        (Some(0), Some(1)) if answer.stderr.lines().all(is_denial) => SudoVerdict::Denied,
        _ => SudoVerdict::Unknown,
    }
}

/// An entry in the output of `sudo -l -l`.
struct SudoRule<'a> {
    is_passwordless: bool,
    runs_as_root: bool,
    commands: Vec<&'a str>,
}

/// Returns whether an allowed command runs without a password, given the output of `sudo -l -l`.
///
/// This is the case if no rule requires a password, or if the last rule matching the command does not.
fn runs_without_password(listing: &str, command: &str) -> bool {
    let rules = parse_rules(listing);
    if rules.iter().all(|rule| rule.is_passwordless) {
        return !rules.is_empty();
    }
    let mut root_rules = rules.iter().rev().filter(|rule| rule.runs_as_root);
    root_rules
        .find(|rule| rule.commands.iter().any(|pattern| matches_command(pattern, command)))
        .is_some_and(|rule| rule.is_passwordless)
}

fn parse_rules(listing: &str) -> Vec<SudoRule<'_>> {
    let lines: Vec<&str> = listing.lines().map(str::trim).collect();
    let mut parts = lines.split(|line| ENTRY_HEADERS.iter().any(|header| line.starts_with(header)));
    // The user's defaults precede the first entry.
    let is_passwordless =
        parts.next().is_some_and(|lines| lines.iter().any(|line| list_contains(line, "!authenticate")));
    parts.map(|lines| parse_rule(lines, is_passwordless)).collect()
}

fn parse_rule<'a>(lines: &[&'a str], is_passwordless: bool) -> SudoRule<'a> {
    let value = |key: &str| lines.iter().find_map(|line| line.strip_prefix(key)).unwrap_or_default().trim();
    let options = value("Options:");
    let users = value("RunAsUsers:");
    let commands = lines.iter().skip_while(|line| **line != "Commands:").skip(1);
    SudoRule {
        is_passwordless: list_contains(options, "!authenticate")
            || (is_passwordless && !list_contains(options, "authenticate")),
        runs_as_root: users.is_empty() || list_contains(users, "root") || list_contains(users, "ALL"),
        commands: commands.copied().filter(|line| !line.is_empty()).collect(),
    }
}

fn list_contains(list: &str, item: &str) -> bool {
    list.split(',').any(|entry| entry.trim() == item)
}

/// Returns whether the command pattern of a sudoers(5) rule matches `command`.
///
/// A pattern matches if it is `ALL`, the bare program (which allows any arguments), or a glob matching the
/// whole command line. `/bin` is treated as `/usr/bin`, since they are the same directory on systemd hosts.
fn matches_command(rule: &str, command: &str) -> bool {
    let program = command.split(' ').next().unwrap_or(command);
    let rule = match rule.strip_prefix("/bin/") {
        Some(rest) => format!("/usr/bin/{rest}"),
        None => rule.to_owned(),
    };
    rule == "ALL" || rule == program || matches_glob(&rule, command)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REBOOT: &str = "/usr/bin/systemctl reboot";
    const REBOOT_ONLY_RULE: &str = "User ops may run the following commands on cp-1:\n\nSudoers entry: /etc/sudoers.d/ops\n    \
        RunAsUsers: root\n    Options: !authenticate\n    Commands:\n\t/usr/bin/systemctl reboot\n";
    const PASSWORD_RULE: &str =
        "\nSudoers entry:\n    RunAsUsers: ALL\n    RunAsGroups: ALL\n    Commands:\n\tALL\n";

    #[test]
    fn last_matching_rule_wins() {
        let is_passwordless = |text: &str| runs_without_password(text, REBOOT);
        assert!(is_passwordless(REBOOT_ONLY_RULE) && !is_passwordless("") && !is_passwordless(PASSWORD_RULE));

        let narrow_last = format!("{PASSWORD_RULE}{REBOOT_ONLY_RULE}");
        let narrow_first = format!("{REBOOT_ONLY_RULE}{PASSWORD_RULE}");
        assert!(is_passwordless(&narrow_last));
        assert!(!is_passwordless(&narrow_first), "sudo would prompt for a password");

        for other in ["systemctl", "systemctl re*"] {
            assert!(is_passwordless(&narrow_last.replace("systemctl reboot", other)), "{other}");
        }
        assert!(is_passwordless(&narrow_last.replace("/usr/bin/", "/bin/")));

        for other in ["systemctl reboot --force", "systemctl \"\"", "id"] {
            assert!(!is_passwordless(&narrow_last.replace("systemctl reboot", other)), "{other}");
        }
        assert!(!is_passwordless(&narrow_last.replace("RunAsUsers: root", "RunAsUsers: backup")));
    }

    #[test]
    fn only_a_clear_denial_is_denied() {
        let output = |status, stdout: &str, stderr: &str| CommandOutput {
            stdout: stdout.into(),
            stderr: stderr.into(),
            status: Some(status),
            signal: None,
        };

        let rules =
            output(0, &format!("{PASSWORD_RULE}{REBOOT_ONLY_RULE}"), "sudo: unable to resolve host cp-1");
        for (answer, expected) in [
            (output(0, REBOOT, ""), SudoVerdict::Allowed),
            (output(0, "/usr/bin/apt-get upgrade", ""), SudoVerdict::Unknown),
            (output(1, "", &rules.stderr), SudoVerdict::Denied),
            (output(1, "", "sudo: dnf: command not found"), SudoVerdict::Unknown),
        ] {
            assert_eq!(sudo_verdict(&answer, &rules), expected, "{answer:?}");
        }
    }

    #[test]
    fn parses_ldap_and_sssd_rules() {
        for header in ["LDAP Role: node-reboot", "SSSD Role: node-reboot", "LDAP Role: UNKNOWN"] {
            let text = format!("{PASSWORD_RULE}{REBOOT_ONLY_RULE}")
                .replace("Sudoers entry: /etc/sudoers.d/ops", header);
            assert!(runs_without_password(&text, REBOOT), "{header}");
            let text = text.replace("    Options: !authenticate\n", "    Options: setenv\n    Order: 3\n");
            assert!(!runs_without_password(&text, REBOOT), "{header}");
        }
    }

    #[test]
    fn honors_passwordless_default() {
        let text = format!(
            "Matching Defaults entries for ops on cp-1:\n    env_reset, !authenticate\n{PASSWORD_RULE}"
        );
        assert!(runs_without_password(&text, REBOOT));
        let text = text.replace("    Commands:", "    Options: authenticate\n    Commands:");
        assert!(!runs_without_password(&text, REBOOT));
    }
}
