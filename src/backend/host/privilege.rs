//! Determines whether the SSH user may reboot a host, based on sudo rules from files, LDAP or SSSD.
//!
//! Sources: sudo(8) and sudoers(5). The last matching rule wins.

use super::readiness::REBOOT;
use super::{HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::host::Privilege;
use crate::domain::text::{clean, matches_glob};

/// The prefixes that start an entry in the output of `sudo -l -l`.
const HEADS: [&str; 3] = ["Sudoers entry:", "LDAP Role:", "SSSD Role:"];

impl Hosts {
    /// Determines whether the SSH user may reboot the host.
    ///
    /// No single sudo query is sufficient: `sudo -n true` fails if a rule covers only the reboot command, `sudo -n -l
    /// COMMAND` succeeds even if the rule requires a password, and the rule list contains several kinds of unexpanded
    /// patterns.
    pub(super) async fn privilege(&self, target: &HostTarget) -> Result<Privilege, Error> {
        if self.uid(target).await? == 0 {
            return Ok(Privilege::Root);
        }
        match self.ask(target, &["sudo", "-n", "true"]).await?.status {
            Some(0) => return Ok(Privilege::Sudo),
            Some(127) => return Ok(Privilege::Doubtful("sudo is not there".to_owned())),
            _ => {}
        }
        let command = ["sudo", "-n", "-l", REBOOT[0], REBOOT[1]];
        let (fits, listed) =
            tokio::join!(self.ask(target, &command), self.ask(target, &["sudo", "-n", "-l", "-l"]));
        let (fits, listed) = (fits?, listed?);
        let is_free = fits.status == Some(0) && needs_no_password(&listed.stdout, &REBOOT.join(" "));
        if listed.status == Some(0) && is_free {
            return Ok(Privilege::RebootOnly);
        }
        let rule = || format!("USER ALL=(root) NOPASSWD: {}", REBOOT.join(" "));
        let why = match listed.status {
            Some(0) => format!("no sudo rule without a password covers the reboot. Add {}", rule()),
            _ if listed.stderr.contains("password is required") => {
                format!("sudo asks for a password. Allow this without one: {}", rule())
            }
            _ if listed.stderr.contains("have a tty") => {
                "sudo needs a terminal here (requiretty). Allow it without one: Defaults:USER !requiretty"
                    .to_owned()
            }
            _ => clean(&listed.why()),
        };
        Ok(Privilege::Doubtful(why))
    }
}

/// An entry in the output of `sudo -l -l`.
struct SudoRule<'a> {
    is_free: bool,
    is_for_root: bool,
    commands: Vec<&'a str>,
}

/// Returns whether an allowed command runs without a password, given the output of `sudo -l -l`.
///
/// This is the case if no rule requires a password, or if the last rule matching the command does not.
fn needs_no_password(listed: &str, command: &str) -> bool {
    let rules = rules(listed);
    if rules.iter().all(|rule| rule.is_free) {
        return !rules.is_empty();
    }
    let mut fitting = rules.iter().rev().filter(|rule| rule.is_for_root);
    fitting
        .find(|rule| rule.commands.iter().any(|pattern| covers(pattern, command)))
        .is_some_and(|rule| rule.is_free)
}

fn rules(listed: &str) -> Vec<SudoRule<'_>> {
    let lines: Vec<&str> = listed.lines().map(str::trim).collect();
    let mut parts = lines.split(|line| HEADS.iter().any(|head| line.starts_with(head)));
    // The user's defaults precede the first entry.
    let is_free = parts.next().is_some_and(|lines| lines.iter().any(|line| has(line, "!authenticate")));
    parts.map(|lines| rule(lines, is_free)).collect()
}

fn rule<'a>(lines: &[&'a str], is_free: bool) -> SudoRule<'a> {
    let value = |key: &str| lines.iter().find_map(|line| line.strip_prefix(key)).unwrap_or_default().trim();
    let (options, users) = (value("Options:"), value("RunAsUsers:"));
    let commands = lines.iter().skip_while(|line| **line != "Commands:").skip(1);
    SudoRule {
        is_free: has(options, "!authenticate") || (is_free && !has(options, "authenticate")),
        is_for_root: users.is_empty() || has(users, "root") || has(users, "ALL"),
        commands: commands.copied().filter(|line| !line.is_empty()).collect(),
    }
}

fn has(list: &str, word: &str) -> bool {
    list.split(',').any(|one| one.trim() == word)
}

/// Returns whether the command pattern of a sudoers(5) rule matches `command`.
///
/// A pattern matches if it is `ALL`, the bare program (which allows any arguments), or a glob matching the whole
/// command line. `/bin` is treated as `/usr/bin`, since they are the same directory on systemd hosts.
fn covers(rule: &str, command: &str) -> bool {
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
    const NARROW: &str = "User ops may run the following commands on cp-1:\n\nSudoers entry: /etc/sudoers.d/ops\n    \
        RunAsUsers: root\n    Options: !authenticate\n    Commands:\n\t/usr/bin/systemctl reboot\n";
    const ASKS: &str = "\nSudoers entry:\n    RunAsUsers: ALL\n    RunAsGroups: ALL\n    Commands:\n\tALL\n";

    #[test]
    fn the_last_rule_that_covers_the_command_decides() {
        let is_free = |text: &str| needs_no_password(text, REBOOT);
        assert!(is_free(NARROW) && !is_free("") && !is_free(ASKS));
        let (narrow_last, narrow_first) = (format!("{ASKS}{NARROW}"), format!("{NARROW}{ASKS}"));
        assert!(is_free(&narrow_last));
        assert!(!is_free(&narrow_first), "sudo would ask for a password");
        for other in ["systemctl", "systemctl re*"] {
            assert!(is_free(&narrow_last.replace("systemctl reboot", other)), "{other}");
        }
        assert!(is_free(&narrow_last.replace("/usr/bin/", "/bin/")));
        for other in ["systemctl reboot --force", "systemctl \"\"", "id"] {
            assert!(!is_free(&narrow_last.replace("systemctl reboot", other)), "{other}");
        }
        assert!(!is_free(&narrow_last.replace("RunAsUsers: root", "RunAsUsers: backup")));
    }

    #[test]
    fn rules_of_a_directory_count_like_those_of_a_file() {
        for head in ["LDAP Role: node-reboot", "SSSD Role: node-reboot", "LDAP Role: UNKNOWN"] {
            let text = format!("{ASKS}{NARROW}").replace("Sudoers entry: /etc/sudoers.d/ops", head);
            assert!(needs_no_password(&text, REBOOT), "{head}");
            let text = text.replace("    Options: !authenticate\n", "    Options: setenv\n    Order: 3\n");
            assert!(!needs_no_password(&text, REBOOT), "{head}");
        }
    }

    #[test]
    fn a_login_may_need_no_password_by_default() {
        let text =
            format!("Matching Defaults entries for ops on cp-1:\n    env_reset, !authenticate\n{ASKS}");
        assert!(needs_no_password(&text, REBOOT));
        let text = text.replace("    Commands:", "    Options: authenticate\n    Commands:");
        assert!(!needs_no_password(&text, REBOOT));
    }
}
