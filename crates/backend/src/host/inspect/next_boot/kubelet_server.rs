//! Reads which API server a host's kubelet uses, with the queries of the next-boot check.

use super::component::Component;
use super::files::server_of;
use super::reading::{Format, Reading, parse_yaml};
use crate::Result;
use crate::host::Hosts;
use pitstop_domain::NodeRow;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::health::api_dependents::KubeletServer;
use std::net::IpAddr;

/// One finds the kubelet's arguments, one reads its kubeconfig, and the last pass has all answers.
const PASSES: usize = 3;

impl Hosts {
    /// Returns `None` if the kubelet's kubeconfig cannot be found or read.
    pub async fn read_kubelet_server(&self, node: &NodeRow) -> Result<Option<KubeletServer>> {
        let target = self.target(node);
        if !self.check_privilege(&target).await?.can_read_as_root() {
            return Ok(None);
        }

        let mut reading = Reading::new(true);
        let mut host = None;
        for _ in 0..PASSES {
            host = find_host(&reading);
            let queries = reading.take_unanswered();
            if queries.is_empty() {
                break;
            }
            let output = self.query(&target, &queries, true).await?;
            if reading.add(&queries, &output).is_err() {
                return Ok(None);
            }
        }
        let Some(host) = host else { return Ok(None) };

        // A name counts as the host resolves it, which may be through /etc/hosts.
        let addresses = if let Ok(address) = host.parse() {
            vec![address]
        } else {
            let output = self.run_on(&target, &["getent", "ahosts", "--", &host]).await?;
            output.stdout.lines().filter_map(|line| line.split(' ').next()?.parse::<IpAddr>().ok()).collect()
        };
        Ok(Some(KubeletServer { host, addresses }))
    }
}

fn find_host(reading: &Reading) -> Option<String> {
    let kubelet = Component::running(reading, "kubelet");
    let config = parse_yaml(reading.read(Format::Kubeconfig, kubelet.flag("kubeconfig")?).text()?).ok()?;
    let url: http::Uri = server_of(&config).parse().ok()?;
    Some(sanitize(url.host()?.trim_matches(['[', ']'])))
}
