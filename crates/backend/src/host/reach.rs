//! Opens TCP connections from a host, and sends nothing on them. It needs no root.

use super::Hosts;
use crate::Result;
use pitstop_domain::NodeRow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Prints each `IP/PORT` with its result. A refusal has come from the destination, so it counts as reached. Any
/// error that is not about the connection, such as a missing program, prints nothing.
const SCRIPT: &str = "for to in \"$@\"; do \
    case $(timeout 2 bash --norc -c ': <\"/dev/tcp/$0\"' \"$to\" 2>&1; echo \"status $?\") in \
    *'status 0' | *'Connection refused'*) echo \"$to reached\" ;; \
    *'status 124' | *'connect: '*) echo \"$to unreached\" ;; \
    esac & done; wait";

impl Hosts {
    /// Returns whether the host reaches each address. One that could not be tested is left out.
    pub async fn reach(
        &self,
        node: &NodeRow,
        addresses: &BTreeSet<SocketAddr>,
    ) -> Result<BTreeMap<SocketAddr, bool>> {
        let by_word: BTreeMap<String, SocketAddr> = addresses
            .iter()
            .map(|address| (format!("{}/{}", address.ip(), address.port()), *address))
            .collect();
        let mut argv = vec!["sh", "-c", SCRIPT, "pitstop-connect"];
        argv.extend(by_word.keys().map(String::as_str));

        let output = self.run_in_c_locale(&self.target(node), &argv).await?.completed()?;
        let results = output.stdout.lines().filter_map(|line| line.split_once(' '));
        Ok(results.filter_map(|(word, result)| Some((*by_word.get(word)?, result == "reached"))).collect())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::SCRIPT;
    use std::net::TcpListener;
    use std::process::Command;

    #[test]
    fn refusal_counts_as_reached_and_a_missing_program_as_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("127.0.0.1/{}", listener.local_addr().unwrap().port());
        let connect = |path: &str| {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", SCRIPT, "test", &address]).env_clear().env("PATH", path);
            String::from_utf8(command.output().unwrap().stdout).unwrap()
        };

        assert_eq!(connect("/usr/bin:/bin"), format!("{address} reached\n"));
        drop(listener);
        assert_eq!(connect("/usr/bin:/bin"), format!("{address} reached\n"));
        assert_eq!(connect("/none"), "");
    }
}
