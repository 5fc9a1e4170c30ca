//! The control plane at its next start, whether it runs in static pods or in units.

use super::comparison::{BootComparison, Data, Outlook};
use super::component::Component;
use super::files::{compare_inputs, compare_mounts, parse, require};
use super::reading::{Format, file_name, items, parse_yaml};
use super::runtime::compare_image;
use super::services::require_at_boot;
use super::unit_file::UnitFile;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::host::next_boot::Topic;
use serde_json::Value;
use std::collections::BTreeMap;

const CONTROL_PLANE: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
const KUBEADM_MANIFESTS: &str = "/etc/kubernetes/manifests";

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let Some(kubelet) = out.kubelet.clone() else { return };
    let host = out.host;
    let configured = kubelet.next.flag("pod-manifest-path").map(|path| path.trim_end_matches('/'));
    let is_moved =
        kubelet.is_known && configured.is_none_or(|path| host.list(path).is_some_and(|it| it.is_empty()));
    let has_own_server = || {
        host.list(KUBEADM_MANIFESTS)
            .is_some_and(|all| all.iter().any(|it| file_name(it) == "kube-apiserver.yaml"))
    };
    if is_moved && out.node.is_control_plane() && has_own_server() {
        let text = format!(
            "does not lead to the manifests in {KUBEADM_MANIFESTS}, so the control plane will not start"
        );
        out.stop(Topic::Manifest, "staticPodPath", &text, "correct the kubelet's configuration");
    }

    let directory = configured.filter(|_| !is_moved).unwrap_or(KUBEADM_MANIFESTS);
    let listing = host.list(directory);
    let mut is_readable = listing.is_some();
    let mut paths = listing.unwrap_or_default();
    // A copy usually has the longer name.
    paths.sort_by_key(String::len);

    let mut defined: BTreeMap<String, &str> = BTreeMap::new();
    let mut compared = 0;
    for path in &paths {
        let Some(file) = host.read(Format::Manifest, path).found().filter(|file| file.is_regular()) else {
            continue;
        };
        is_readable &= file.text.is_some();
        if let Some(name) = CONTROL_PLANE.iter().find(|name| file_name(path) == format!("{name}.yaml")) {
            parse(out, &Component::running(host, name), path, file);
        }

        let pod = file.text.and_then(|text| parse_yaml(text).ok()).unwrap_or_default();
        let Some(name) = pod["metadata"]["name"].as_str() else {
            out.skip(path);
            continue;
        };
        let key = format!("{}/{name}", pod["metadata"]["namespace"]);
        if let Some(original) = defined.get(&key) {
            let text =
                format!("defines {name} as {} does, and the kubelet may run either", file_name(original));
            out.warn(Topic::Manifest, path, &text, "move the copy out of that directory");
        } else {
            defined.insert(key, path);
            compared += usize::from(compare_pod(out, name, &pod, path));
        }
    }

    if compared > 0 {
        out.cover(&pluralize(compared, "static pod"));
    }
    if is_readable {
        compare_completeness(out, directory, &paths);
    } else {
        out.skip(directory);
    }

    if !is_readable && out.node.is_control_plane() {
        // The command lines are public, and kubeadm mounts these directories at their own paths.
        let volumes = ["/etc/kubernetes/pki", "/var/lib/etcd"]
            .into_iter()
            .filter(|path| host.stat(path).found().is_some());
        let volumes: Vec<_> = volumes.map(|path| (path.to_owned(), path.to_owned())).collect();
        for name in CONTROL_PLANE {
            compare_server(
                out,
                &Component { volumes: Some(volumes.clone()), ..Component::running(host, name) },
            );
        }
    }
}

/// Reports the manifests that a directory of kubeadm lacks. The kubelet has already stopped their pods.
fn compare_completeness(out: &mut BootComparison<'_>, directory: &str, paths: &[String]) {
    let has = |name: &str| paths.iter().any(|path| file_name(path).starts_with(name));
    if !CONTROL_PLANE[1..].iter().any(|name| paths.contains(&format!("{KUBEADM_MANIFESTS}/{name}.yaml"))) {
        return;
    }

    for name in CONTROL_PLANE.into_iter().filter(|name| !has(name)) {
        let is_expected = name != "etcd" || out.host.stat("/var/lib/etcd/member").found().is_some();
        if is_expected
            && out.units.find(name).is_none()
            && Component::running(out.host, name).started.is_none()
        {
            let hint = "put it back, or recreate it with kubeadm init phase";
            out.warn(
                Topic::Manifest,
                &format!("{directory}/{name}.yaml"),
                &format!("is missing, so nothing starts {name}"),
                hint,
            );
        }
    }
}

/// Returns whether the files that the pod reads are known.
fn compare_pod(out: &mut BootComparison<'_>, name: &str, pod: &Value, manifest: &str) -> bool {
    let spec = &pod["spec"];
    for image in items(&spec["containers"]).filter_map(|container| container["image"].as_str()) {
        compare_image(out, image, name);
    }

    let container = &spec["containers"][0];
    let mut volumes = Vec::new();
    for mount in items(&container["volumeMounts"]) {
        let volume = items(&spec["volumes"])
            .find(|volume| volume["name"] == mount["name"] && mount["subPath"].is_null());
        let outside = volume.and_then(|volume| volume["hostPath"]["path"].as_str()).unwrap_or_default();
        volumes.extend(mount["mountPath"].as_str().map(|inside| (inside.to_owned(), outside.to_owned())));
    }
    let argv = items(&container["command"]).chain(items(&container["args"])).filter_map(Value::as_str);
    let server = Component {
        argv: argv.map(str::to_owned).collect(),
        volumes: Some(volumes),
        ..Component::running(out.host, name)
    };

    for volume in items(&spec["volumes"]).map(|volume| &volume["hostPath"]) {
        if let (Some(path), Some("File" | "Directory")) = (volume["path"].as_str(), volume["type"].as_str())
            && out.host.stat(path).is_missing()
        {
            require(out, &server, path, out.host.stat(path));
        }
    }

    // An init container can create the files, and a shell can hide the flags.
    if !CONTROL_PLANE.contains(&name) || !spec["initContainers"].is_null() || server.flags().next().is_none()
    {
        out.skip(&format!("the files of static pod {name}"));
        return false;
    }

    let is_proven =
        out.host.read(Format::Manifest, manifest).found().is_some_and(|file| server.has_accepted(file));
    if !is_proven && items(&container["volumeMounts"]).next().is_some() {
        compare_mounts(out, &server, manifest);
    }
    compare_server(out, &server);
    true
}

pub(super) fn compare_units(out: &mut BootComparison<'_>) {
    let units = out.units.clone();
    let bundle = units.of_kubelet(out.node).map(super::units::Unit::id);
    for name in CONTROL_PLANE {
        let names = if name == "etcd" { &super::ETCD_UNITS[..] } else { &[name] };
        let unit = units.running(&[name]).or_else(|| units.in_use(names));
        let is_used = |unit: &super::units::Unit<'_>| {
            unit.is_active() || (out.node.hosts_control_plane_or_etcd() && units.is_wanted_by_boot(*unit))
        };
        let Some(unit) = unit.filter(|unit| is_used(unit) && Some(unit.id()) != bundle) else { continue };

        let file = UnitFile::read(out.host, unit);
        let mut server = unit.component(out.host);
        require_at_boot(out, unit, Outlook::Fails);
        file.compare(out, &server);

        // A wrapper may run it in a container, where its paths mean something else.
        let Some(argv) = file.command_of(name) else {
            out.cover(&format!("the unit {}", unit.name()));
            out.skip(&format!("the files of {name}"));
            continue;
        };
        server.argv = file.all("setting").map(str::to_owned).chain(argv).collect();
        compare_server(out, &server);
        out.cover(name);
    }

    if out.node.hosts_control_plane_or_etcd() && !out.data.values().any(|data| *data == Data::Etcd) {
        out.skip("etcd's data");
    }
}

fn compare_server(out: &mut BootComparison<'_>, server: &Component) {
    compare_inputs(out, server);
    let Some(directory) = server.flag("data-dir").and_then(|path| server.host_path(path)) else { return };

    // A running member keeps deleted files open, and loses them when it stops.
    let needed = if server.flag("wal-dir").is_some() { &["snap/db"][..] } else { &["snap/db", "wal"] };
    let lookups: Vec<_> =
        needed.iter().map(|path| out.host.stat(&format!("{directory}/member/{path}"))).collect();
    if lookups.iter().any(|lookup| lookup.is_missing()) {
        let guide = crate::cmd!("pitstop explain etcd-member");
        let hint = &format!("put the data back, or rebuild the member as {guide} describes");
        out.stop(Topic::File, &directory, "no longer holds etcd's data, so the member cannot start", hint);
    } else if lookups.iter().any(|lookup| lookup.found().is_none()) {
        out.skip("etcd's data");
    }
    out.data.insert(directory, Data::Etcd);
}
