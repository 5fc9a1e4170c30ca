//! The files that a component read at its start: whether they still exist, parse and are the same.

use super::certificates;
use super::comparison::Comparison;
use super::component::{Component, below};
use super::reading::{File, Lookup, items, parse_yaml};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::cluster::next_boot::{Difference, Topic};
use serde_json::Value;

/// The exit codes of curl for a name that does not resolve, a failed connection and a timeout.
const NO_CONNECTION: [u32; 3] = [6, 7, 28];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Certificate,
    Kubeconfig,
    Yaml,
    /// Its content is secret, or has no format that is checked.
    Opaque,
}

/// Tells from the name of a flag whether it names an input, and of which format.
fn format_of(flag: &str) -> Option<Format> {
    let ends_with = |suffixes: &[&str]| suffixes.iter().any(|suffix| flag.ends_with(suffix));
    if ends_with(&["bootstrap-kubeconfig", "log-file", "lock-file", "id-file"]) {
        None
    } else if ends_with(&[
        "ca-file",
        "cafile",
        "cert-file",
        "certfile",
        "-certificate",
        "certificate-authority",
    ]) {
        Some(Format::Certificate)
    } else if ends_with(&["kubeconfig"]) {
        Some(Format::Kubeconfig)
    } else if ends_with(&["cloud-config", "authorization-policy-file"]) {
        Some(Format::Opaque)
    } else if ends_with(&["config", "config-file", "policy-file"]) {
        Some(Format::Yaml)
    } else {
        ends_with(&["file", "-key"]).then_some(Format::Opaque)
    }
}

/// Returns the flag that names the key of the certificate in `flag`.
fn key_flag(flag: &str) -> Option<String> {
    match flag {
        "tls-cert-file" => Some("tls-private-key-file".to_owned()),
        _ if flag.ends_with("-certificate") => Some(flag.replace("-certificate", "-key")),
        _ => flag.contains("cert").then(|| flag.replace("cert", "key")),
    }
}

/// Compares every file that the component's flags name.
pub(super) fn compare_inputs(out: &mut Comparison<'_>, component: &Component) {
    for (flag, value) in component.flags() {
        let Some((format, path)) = format_of(flag).zip(component.host_path(value)) else { continue };
        let lookup = if format == Format::Opaque { out.host.stat(&path) } else { out.host.read(&path) };
        let Some(file) = require(out, component, &path, lookup) else { continue };

        let is_explained = match format {
            Format::Certificate => {
                let key = key_flag(flag).and_then(|flag| component.host_path(component.flag(&flag)?));
                certificates::compare_file(out, component, &path, file, key.as_deref())
            }
            Format::Kubeconfig => compare_kubeconfig(out, component, &path, file),
            Format::Yaml => {
                parse(out, component, &path, file);
                false
            }
            // A key is judged together with its certificate.
            Format::Opaque => component.flags().any(|(other, _)| key_flag(other).as_deref() == Some(flag)),
        };
        if !is_explained {
            note_change(out, component, &path, file);
        }
    }
}

/// Reports the inputs that are on the host, but that no mount brings into the container.
pub(super) fn compare_mounts(out: &mut Comparison<'_>, component: &Component, manifest: &str) {
    let running = Component::running(out.host, &component.name);
    let mounts = component.volumes.iter().flatten().map(|(inside, _)| inside.as_str());
    // The image can have files of its own in these.
    let visible: Vec<&str> = mounts.chain(["/etc/ssl", "/usr", "/dev", "/proc"]).collect();

    for (flag, path) in
        component.flags().filter(|(flag, path)| format_of(flag).is_some() && path.starts_with('/'))
    {
        if running.flag(flag) == Some(path) || visible.iter().any(|it| below(path, it).is_some()) {
            continue;
        }
        if out.host.stat(path).found().is_some() {
            let text = format!("does not mount {path}, which --{flag} names");
            out.stop(Topic::File, manifest, &text, "add a hostPath volume and a volumeMount for that file");
        }
    }
}

/// Returns a file that the component needs, or reports that it is missing or empty.
pub(super) fn require<'a>(
    out: &mut Comparison<'_>,
    component: &Component,
    path: &str,
    lookup: Lookup<'a>,
) -> Option<File<'a>> {
    let name = &component.name;
    if lookup
        .found()
        .is_some_and(|file| file.is_regular() && super::mounts::is_covered_by_hand(out.host, file.real_path))
    {
        out.warn(Topic::Mount, path, "is a mount that ends with this boot", "check the file below it");
        return None;
    }

    let state = match lookup {
        Lookup::Missing => "is missing",
        Lookup::Found(file) if file.is_regular() && file.size == 0 && !component.has_accepted(file) => {
            "is empty"
        }
        Lookup::Found(file) => {
            let is_volatile = |path: &str| {
                ["/run", "/var/run", "/tmp", "/dev/shm"].iter().any(|it| below(path, it).is_some())
            };
            if is_volatile(file.real_path) && !is_volatile(path) {
                let text = format!("links to {}, which a boot may remove; {name} needs it", file.real_path);
                out.warn(Topic::File, path, &text, "replace the link with the file");
            }
            return Some(file);
        }
        Lookup::Unknown => {
            out.skip(path);
            return None;
        }
    };

    // A provider's agent writes such files at each boot, and so does whatever fills /run.
    let is_certain = out.node.managed_group().is_none() && below(path, "/run").is_none();
    let text = format!("{state}; {name} needs it to start");
    out.report(
        Difference::new(Topic::File, path, &text, certificates::restore_hint(path)).fatal_if(is_certain),
    );
    None
}

/// Reports a file that the next start reads for the first time.
pub(super) fn note_change(out: &mut Comparison<'_>, component: &Component, path: &str, file: File<'_>) {
    let Some(started) = component.started.filter(|_| component.predates(file)) else { return };
    let text = format!(
        "was written {} ago; {} started {} ago",
        format_rounded(out.host.age(file.modified)),
        component.name,
        format_rounded(out.host.age(started))
    );
    out.warn(Topic::Change, path, &text, "if its content has changed, the boot will apply that");
}

/// Parses a YAML file, and reports a syntax error that the component has yet to meet.
pub(super) fn parse(
    out: &mut Comparison<'_>,
    component: &Component,
    path: &str,
    file: File<'_>,
) -> Option<Value> {
    let Some(text) = file.text else {
        if file.is_regular() {
            out.skip(path);
        }
        return None;
    };

    let line = match parse_yaml(text) {
        Ok(value) if value.is_object() => return Some(value),
        Ok(_) => None,
        Err(line) => line,
    };
    if !component.has_accepted(file) {
        let text = format!(
            "is not valid YAML{}; {} needs it to start",
            prefixed(" near line ", line),
            component.name
        );
        out.stop(Topic::File, path, &text, "correct the file");
    }
    None
}

/// Returns the entry of a kubeconfig's `list` that its current context names in `field`.
fn current<'v>(config: &'v Value, list: &str, field: &str) -> &'v Value {
    let context = items(&config["contexts"]).find(|context| context["name"] == config["current-context"]);
    let entry =
        items(&config[list]).find(|entry| context.is_some_and(|it| it["context"][field] == entry["name"]));
    entry.map_or(&Value::Null, |entry| &entry[field])
}

/// Returns `true` if the file is known to work, so that a change to it is only a renewal.
fn compare_kubeconfig(out: &mut Comparison<'_>, component: &Component, path: &str, file: File<'_>) -> bool {
    let Some(config) = parse(out, component, path, file) else { return false };
    let user = current(&config, "users", "user");
    let cluster = current(&config, "clusters", "cluster");

    let mut has_credentials = false;
    if let Some(data) = user["client-certificate-data"].as_str() {
        has_credentials = certificates::compare_embedded(out, component, path, data);
    } else if let Some(named) = user["client-certificate"].as_str().and_then(|it| component.host_path(it)) {
        // With these credentials, the kubelet requests a new certificate.
        let can_bootstrap =
            component.flag("bootstrap-kubeconfig").is_some_and(|it| out.host.stat(it).found().is_some());
        let lookup = out.host.read(&named);
        if !(can_bootstrap && lookup.is_missing())
            && let Some(certificate) = require(out, component, &named, lookup)
        {
            let key = user["client-key"].as_str().and_then(|it| component.host_path(it));
            has_credentials = certificates::compare_file(out, component, &named, certificate, key.as_deref());
        }
    }

    let trusts_cluster = cluster["certificate-authority-data"]
        .as_str()
        .is_none_or(|it| certificates::is_known_authority(out, it));
    let reaches_server =
        cluster["server"].as_str().is_some_and(|server| compare_server(out, component, path, file, server));
    has_credentials && trusts_cluster && reaches_server
}

/// Returns whether a new connection from the host reaches the server. The component's own may be older than a
/// fault.
fn compare_server(
    out: &mut Comparison<'_>,
    component: &Component,
    path: &str,
    file: File<'_>,
    server: &str,
) -> bool {
    let Some(url) = server.parse::<http::Uri>().ok().filter(|url| url.scheme_str() == Some("https")) else {
        return false;
    };
    let host = url.host().unwrap_or_default();
    let is_own = out.node.is_control_plane()
        && (out.node.matches_host(host) || matches!(host, "127.0.0.1" | "localhost" | "[::1]"));
    let is_changed = component.predates(file);
    let has_proxy = out.kubelet.as_ref().is_some_and(|kubelet| kubelet.unit.has_proxy());
    // The node's own server may only be down until the reboot.
    let is_own_server = is_own && url.port_u16() == Some(6443);
    if !is_changed && (is_own_server || has_proxy || (!is_own && component.volumes.is_some())) {
        return true;
    }

    let address = format!("{host}:{}", url.port_u16().unwrap_or(443));
    let Some(status) = out.host.status("url", &format!("https://{address}")) else { return false };
    if !NO_CONNECTION.contains(&status) {
        return true;
    }

    let problem = if status == NO_CONNECTION[0] { "resolve" } else { "reach" };
    let text = format!("points {} to {address}, which the host cannot {problem}", component.name);
    let path_there =
        if status == NO_CONNECTION[0] { "DNS settings and /etc/hosts" } else { "firewall and routes" };
    let hint = if is_changed || is_own {
        format!("check that {address} is the right address, and the host's {path_there}")
    } else {
        format!("check the host's {path_there}, and that {address} is up")
    };
    out.report(
        Difference::new(Topic::Server, path, &text, &hint)
            .fatal_if(is_changed && !has_proxy && !is_own_server),
    );
    false
}
