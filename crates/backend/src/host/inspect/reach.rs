//! Opens TCP connections from a host, and sends no request on them. It needs no root.

use crate::Result;
use crate::host::Hosts;
use pitstop_domain::NodeRow;
use pitstop_domain::cluster::pod_network::Reach;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The output of a script that cannot use the host's curl.
const NO_CURL: &str = "no curl";

/// Both scripts print each `IP/PORT` with its result. An error that is not about the connection prints nothing.
/// Both begin with a control, which is an unassigned port on loopback. A program that does not fail there is
/// not used.
///
/// With these two protocols, curl waits for the server to speak. Minimal builds lack telnet. An accepted
/// connection lasts until the timeout, so a short one comes first.
///
/// `time_connect` stays 0 until a handshake has completed. Old versions round it to milliseconds, so their log
/// counts too. `num_connects` is no evidence, because it includes failed attempts before 7.70.
const WITH_CURL: &str = r#"case $(curl -q -V 2>/dev/null) in
*' telnet'*) scheme=telnet ;; *' ftp'*) scheme=ftp ;; *) echo 'no curl'; exit ;;
esac
try() {
  host=${1%/*}
  case $host in *:*) host="[$host]" ;; esac
  for seconds in 0.2 2; do
    log=$(curl -q -gsv --noproxy '*' -m $seconds -o /dev/null -w 'connect=%{time_connect}=connect' \
      "$scheme://$host:${1#*/}" </dev/null 2>&1; echo " status $?")
    case $log in
    *'Connection refused'*' status 7') echo "$1 refused"; return ;;
    *' status 7') ;;
    *'* Connected to '* | *'connect='*[1-9]*'=connect'*) echo "$1 accepted"; return ;;
    esac
  done
  case $log in *' status 7' | *' status 28') echo "$1 unreachable" ;; esac
}
case $(try 127.0.0.1/4) in *refused | *unreachable) ;; *) echo 'no curl'; exit ;; esac
for to in "$@"; do try "$to" & done; wait"#;

/// Intrusion detection can mistake this for a reverse shell, so a host with a usable curl never receives it.
/// After a timeout, the status is 124, or 143 with BusyBox.
const WITH_BASH: &str = r#"try() {
  case $(timeout 2 bash --norc -c ': <"/dev/tcp/$0"' "$1" 2>&1; echo "status $?") in
  *'status 0') echo "$1 accepted" ;;
  *'Connection refused'*) echo "$1 refused" ;;
  *'status 124' | *'status 143' | *'connect: '*) echo "$1 unreachable" ;;
  esac
}
case $(try 127.0.0.1/4) in *refused | *unreachable) ;; *) exit ;; esac
for to in "$@"; do try "$to" & done; wait"#;

impl Hosts {
    /// Connects from the host to each address. One that could not be tested is omitted.
    pub async fn reach(
        &self,
        node: &NodeRow,
        addresses: &BTreeSet<SocketAddr>,
    ) -> Result<BTreeMap<SocketAddr, Reach>> {
        let arguments: Vec<String> =
            addresses.iter().map(|address| format!("{}/{}", address.ip(), address.port())).collect();

        let mut output = self.connect_with(WITH_CURL, node, &arguments).await?;
        if output.trim() == NO_CURL {
            output = self.connect_with(WITH_BASH, node, &arguments).await?;
        }
        Ok(output.lines().filter_map(parse_result).collect())
    }

    async fn connect_with(&self, script: &str, node: &NodeRow, arguments: &[String]) -> Result<String> {
        let mut argv = vec!["sh", "-c", script, "pitstop-connect"];
        argv.extend(arguments.iter().map(String::as_str));
        Ok(self.run_in_c_locale(&self.target(node), &argv).await?.completed()?.stdout)
    }
}

fn parse_result(line: &str) -> Option<(SocketAddr, Reach)> {
    let (address, result) = line.split_once(' ')?;
    let (ip, port) = address.split_once('/')?;
    let reach = match result {
        "accepted" => Reach::Accepted,
        "refused" => Reach::Refused,
        "unreachable" => Reach::Unreachable,
        _ => return None,
    };
    Some((SocketAddr::new(ip.parse().ok()?, port.parse().ok()?), reach))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::net::TcpListener;
    use std::process::Command;

    const PATH: &str = "/usr/bin:/bin";

    fn run(script: &str, path: &str, port: u16) -> String {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script, "test", &format!("127.0.0.1/{port}")]).env_clear().env("PATH", path);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    }

    fn reach(script: &str, port: u16) -> Option<Reach> {
        Some(parse_result(run(script, PATH, port).trim())?.1)
    }

    #[test]
    fn scripts_tell_a_listener_from_a_refusal_and_send_nothing() {
        let without_telnet = WITH_CURL.replace("*' telnet'*", "never");
        for script in [WITH_CURL, &without_telnet, WITH_BASH] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            if run(script, PATH, port).trim() == NO_CURL {
                continue;
            }

            assert_eq!(reach(script, port), Some(Reach::Accepted));
            assert_eq!(listener.accept().unwrap().0.read(&mut [0]).unwrap(), 0);
            drop(listener);
            assert_eq!(reach(script, port), Some(Reach::Refused));
        }
    }

    /// Returns the result for port 7000 of a curl that runs `body` with the URL in `$url`.
    fn with_curl(body: &str) -> String {
        let curl = format!(
            r#"curl() {{
              [ "$2" != -V ] || {{ echo 'Protocols: ftp telnet'; return; }}
              for url; do [ "$last" != -w ] || format=$url; last=$url; done
              report() {{ printf %s "$format" | sed "s/%{{num_connects}}/$1/; s/%{{time_connect}}/$2/"; }}
              case $url in *:7000) ;; *) report 0 0.000; return 7 ;; esac
              {body}
            }}"#
        );
        run(&format!("{curl}\n{WITH_CURL}"), PATH, 7000).trim().replace("127.0.0.1/7000 ", "")
    }

    #[test]
    fn attempt_that_curl_counts_as_a_connection_is_not_accepted() {
        // Before 7.70, the count is 1 whatever becomes of the attempt.
        assert_eq!(with_curl("report 1 0.000000; return 28"), "unreachable");
        assert_eq!(with_curl("echo '* No route to host'; report 1 0.000000; return 7"), "unreachable");
        assert_eq!(with_curl("echo '* Connection refused'; report 1 0.000000; return 7"), "refused");
    }

    #[test]
    fn connection_is_recognized_by_its_time_or_by_the_log() {
        assert_eq!(with_curl("echo '* Established connection'; report 1 0.000223; return 28"), "accepted");
        assert_eq!(with_curl("echo '* Connected to 127.0.0.1'; report 1 0.000; return 28"), "accepted");
    }

    #[test]
    fn program_that_connects_to_a_closed_port_is_not_used() {
        let lying = "curl() { echo 'Protocols: telnet'; echo '* Connected to 127.0.0.1'; return 28; }";
        assert_eq!(run(&format!("{lying}\n{WITH_CURL}"), PATH, 1).trim(), NO_CURL);
        assert_eq!(run(&format!("timeout() {{ return 0; }}\n{WITH_BASH}"), PATH, 1), "");
    }

    #[test]
    fn missing_program_gives_no_result() {
        assert_eq!(run(WITH_CURL, "/none", 1).trim(), NO_CURL);
        assert_eq!(run(WITH_BASH, "/none", 1), "");
    }

    #[test]
    fn timeout_of_busybox_is_unreachable() {
        assert_eq!(reach(&format!("timeout() {{ return 143; }}\n{WITH_BASH}"), 1), Some(Reach::Unreachable));
    }
}
