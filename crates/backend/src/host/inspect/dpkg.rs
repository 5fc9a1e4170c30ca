//! Detects packages that dpkg has not finished installing or removing. If one is a kernel or boot loader, the
//! host may not boot.
//!
//! `dpkg-query` provides the package states that `dpkg --audit` reports, but needs no privileges and omits
//! harmless findings such as missing checksum files.

use super::readiness::blocker;
use crate::host::{HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::HostFinding;
use pitstop_domain::base::text::sanitize;

const CHECK: &str = "package-state";
const QUERY: [&str; 4] = ["dpkg-query", "-W", "-f", r"${Package} ${Version} ${db:Status-Abbrev}\n"];
/// Half-installed, unpacked, half-configured, awaiting triggers, triggers pending, and reinstallation
/// required.
const UNFINISHED: [char; 6] = ['H', 'U', 'F', 'W', 't', 'R'];
const MAX_NAMES: usize = 5;

impl Hosts {
    /// Returns a blocking finding if packages are half-configured, and nothing on a host without dpkg.
    pub(super) async fn unfinished_packages(&self, target: &HostTarget) -> Result<Option<HostFinding>> {
        let output = self.run_in_c_locale(target, &QUERY).await?;
        match output.status {
            Some(0) => Ok(unfinished(&output.stdout)),
            // 1 means an empty database, as on an RPM system that has dpkg installed
            Some(1 | 127) => Ok(None),
            Some(_) => {
                let text =
                    format!("cannot read the package database: {}", sanitize(&output.failure_reason()));
                Ok(Some(blocker(CHECK, format!("{text}; run sudo dpkg --audit on the host"))))
            }
            None => Err(Error::unreachable("check the packages of", target.label(), output.failure_reason())),
        }
    }
}

fn unfinished(listing: &str) -> Option<HostFinding> {
    let name = |line: &str| {
        let mut fields = line.split_whitespace();
        let name = fields.next()?;
        let state = fields.next_back()?;
        // the first letter is the desired state
        state.get(1..)?.contains(UNFINISHED).then(|| sanitize(name))
    };

    let mut names: Vec<String> = listing.lines().filter_map(name).collect();
    if names.len() > MAX_NAMES {
        let more = names.split_off(MAX_NAMES).len();
        names.push(format!("and {more} more"));
    }

    let remedy = "run sudo dpkg --configure -a on the host, and sudo apt-get -f install if that fails";
    let text = format!("half-configured packages: {}; {remedy}", names.join(", "));
    (!names.is_empty()).then(|| blocker(CHECK, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unfinished_package_states_block() {
        assert_eq!(unfinished("bash 5.2 ii \nkubelet 1.33 hi \nold 1 rc \ngone  un \n"), None);
        for state in ["iU ", "iF ", "iHR", "rH ", "iW ", "it ", "iiR"] {
            let found = unfinished(&format!("bash 5.2 ii \ngrub-pc 2.06 {state}\n")).expect(state);
            assert!(
                found.blocks && found.text.starts_with("half-configured packages: grub-pc; "),
                "{found:?}"
            );
        }
    }
}
