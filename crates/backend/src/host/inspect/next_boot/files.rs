//! The files that a component read at its start: whether they still exist and parse.

use super::certificates;
use super::comparison::{BootComparison, Outlook};
use super::component::{Component, below};
use super::reading::{File, Format, Lookup, items, parse_yaml};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::host::next_boot::Topic;
use serde_json::Value;

/// The exit codes of curl for a name that does not resolve, a failed connection and a timeout.
const NO_CONNECTION: [u32; 3] = [6, 7, 28];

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
        Some(Format::Certificates)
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
pub(super) fn compare_inputs(out: &mut BootComparison<'_>, component: &Component) {
    for (flag, value) in component.flags() {
        let Some((format, path)) = format_of(flag).zip(component.host_path(value)) else { continue };
        let Some(file) = require(out, component, &path, out.host.read(format, &path)) else { continue };
        out.inputs.insert(path.clone(), file.touched);

        if format == Format::Certificates {
            let key = key_flag(flag).and_then(|flag| component.host_path(component.flag(&flag)?));
            certificates::compare_file(out, component, &path, file, key.as_deref());
        } else if format == Format::Kubeconfig {
            compare_kubeconfig(out, component, &path, file);
        } else if format == Format::Yaml {
            parse(out, component, &path, file);
        }
    }
}

/// Reports the inputs that are on the host, but that no mount brings into the container.
pub(super) fn compare_mounts(out: &mut BootComparison<'_>, component: &Component, manifest: &str) {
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
    out: &mut BootComparison<'_>,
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
    let outlook = Outlook::fails_unless(below(path, "/run").is_some() || out.may_have_agent());
    let text = format!("{state}; {name} needs it to start");
    out.predict(outlook, Topic::File, path, &text, certificates::restore_hint(path));
    None
}

/// Parses a YAML file, and reports a syntax error that the component has yet to meet.
pub(super) fn parse(
    out: &mut BootComparison<'_>,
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

pub(super) fn server_of(kubeconfig: &Value) -> &str {
    current(kubeconfig, "clusters", "cluster")["server"].as_str().unwrap_or_default()
}

fn compare_kubeconfig(out: &mut BootComparison<'_>, component: &Component, path: &str, file: File<'_>) {
    let Some(config) = parse(out, component, path, file) else { return };
    let user = current(&config, "users", "user");

    if let Some(data) = user["client-certificate-data"].as_str() {
        certificates::compare_embedded(out, component, path, data);
    } else if let Some(named) = user["client-certificate"].as_str().and_then(|it| component.host_path(it)) {
        // With these credentials, the kubelet requests a new certificate.
        let can_bootstrap =
            component.flag("bootstrap-kubeconfig").is_some_and(|it| out.host.stat(it).found().is_some());
        let lookup = out.host.read(Format::Certificates, &named);
        if !(can_bootstrap && lookup.is_missing())
            && let Some(certificate) = require(out, component, &named, lookup)
        {
            let key = user["client-key"].as_str().and_then(|it| component.host_path(it));
            certificates::compare_file(out, component, &named, certificate, key.as_deref());
        }
    }

    if compare_server(out, component, path, file, server_of(&config)).is_none() {
        out.skip(&format!("the server in {path}"));
    }
}

/// Opens a new connection to the server, because the component's own may be older than a fault. Returns `None`
/// if that cannot be tested.
fn compare_server(
    out: &mut BootComparison<'_>,
    component: &Component,
    path: &str,
    file: File<'_>,
    server: &str,
) -> Option<()> {
    let url = server.parse::<http::Uri>().ok().filter(|url| url.scheme_str() == Some("https"))?;
    let host = url.host()?;
    let is_own = out.node.is_control_plane()
        && (out.node.matches_host(host) || matches!(host, "127.0.0.1" | "localhost" | "[::1]"));
    // The node's own server may only be down until the reboot, and has its own checks.
    if is_own && url.port_u16() == Some(6443) {
        return Some(());
    }

    let address = format!("{host}:{}", url.port_u16().unwrap_or(443));
    let status = out.host.status("url", &format!("https://{address}"))?;
    if !NO_CONNECTION.contains(&status) {
        return Some(());
    }
    // A pod can have host aliases of its own.
    let is_changed = component.predates(file);
    let has_proxy = out.kubelet.as_ref().is_some_and(|kubelet| kubelet.unit.sets("HTTPS_PROXY"));
    if has_proxy || (!is_changed && !is_own && component.volumes.is_some()) {
        return None;
    }

    let is_unresolved = status == NO_CONNECTION[0];
    let (problem, settings) = if is_unresolved {
        ("resolve", "DNS settings and /etc/hosts")
    } else {
        ("reach", "firewall and routes")
    };
    let text = format!("points {} to {address}, which the host cannot {problem}", component.name);
    let hint = format!("check the host's {settings}, and that {address} is the right address");

    // A route or a rule may end with this boot, and a node that is down may need the reboot for that.
    let is_lasting = is_changed || (is_unresolved && out.node.is_ready());
    out.predict(Outlook::fails_unless(!is_lasting), Topic::Server, path, &text, &hint);
    Some(())
}
