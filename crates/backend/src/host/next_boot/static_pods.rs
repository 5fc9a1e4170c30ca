//! The control plane at its next start, whether it runs in static pods or in units.

use super::comparison::{Comparison, Data};
use super::component::Component;
use super::files::{compare_inputs, compare_mounts, parse, require};
use super::reading::{File, file_name, items, parse_yaml};
use super::runtime::compare_image;
use super::unit_file::UnitFile;
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::cluster::next_boot::Topic;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const CONTROL_PLANE: [&str; 4] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// For this long, an edit of its manifest is the likely reason that a pod does not run.
const RECENT_EDIT: Duration = Duration::from_mins(15);
const KUBEADM_MANIFESTS: &str = "/etc/kubernetes/manifests";

pub(super) fn compare(out: &mut Comparison<'_>) {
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
    for path in &paths {
        let Some(file) = host.read(path).found().filter(|file| file.is_regular()) else { continue };
        is_readable &= file.text.is_some();
        if let Some(name) = CONTROL_PLANE.iter().find(|name| file_name(path) == format!("{name}.yaml")) {
            parse(out, &Component::running(host, name), path, file);
        }

        let Some(pod) = file.text.and_then(|text| parse_yaml(text).ok()) else { continue };
        let Some(name) = pod["metadata"]["name"].as_str() else { continue };
        let key = format!("{}/{name}", pod["metadata"]["namespace"]);
        if let Some(original) = defined.get(&key) {
            let text =
                format!("defines {name} as {} does, and the kubelet may run either", file_name(original));
            out.warn(Topic::Manifest, path, &text, "move the copy out of that directory");
        } else {
            defined.insert(key, path);
            compare_pod(out, name, &pod, path);
            note_recent_edit(out, name, path, file);
        }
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
fn compare_completeness(out: &mut Comparison<'_>, directory: &str, paths: &[String]) {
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

fn note_recent_edit(out: &mut Comparison<'_>, name: &str, path: &str, file: File<'_>) {
    let age = out.host.age(file.modified);
    let is_in_this_boot = file.modified > out.host.booted();
    if CONTROL_PLANE.contains(&name)
        && is_in_this_boot
        && age < RECENT_EDIT
        && Component::running(out.host, name).started.is_none()
    {
        let text = format!("was written {} ago, and {name} does not run", format_rounded(age));
        out.warn(
            Topic::Manifest,
            path,
            &text,
            "fix the error in its log, if any; otherwise allow the kubelet a minute, then review the edit",
        );
    }
}

fn compare_pod(out: &mut Comparison<'_>, name: &str, pod: &Value, manifest: &str) {
    let spec = &pod["spec"];
    for image in items(&spec["containers"]).filter_map(|container| container["image"].as_str()) {
        compare_image(out, image, name);
    }
    if !CONTROL_PLANE.contains(&name) {
        return;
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
    let is_proven = out.host.read(manifest).found().is_some_and(|file| server.has_accepted(file));
    if !is_proven && items(&container["volumeMounts"]).next().is_some() {
        compare_mounts(out, &server, manifest);
    }
    // An init container can create the files.
    if spec["initContainers"].is_null() {
        compare_server(out, &server);
    }
}

pub(super) fn compare_units(out: &mut Comparison<'_>) {
    for name in CONTROL_PLANE {
        let Some(unit) = out.units.find(name).filter(|unit| unit.is_active()) else { continue };
        let file = UnitFile::read(out.host, unit);
        let mut server = unit.component(out.host);
        file.compare(out, &server);

        // A wrapper may run it in a container, where its paths mean something else.
        let Some(argv) = file.command().filter(|argv| argv.first().is_some_and(|it| file_name(it) == name))
        else {
            continue;
        };
        for (variable, value) in &file.variables {
            server.argv.extend(
                variable
                    .strip_prefix("ETCD_")
                    .map(|flag| format!("--{}={value}", flag.to_lowercase().replace('_', "-"))),
            );
        }
        server.argv.extend(argv);
        compare_server(out, &server);
    }
}

fn compare_server(out: &mut Comparison<'_>, server: &Component) {
    compare_inputs(out, server);
    let Some(directory) = server.flag("data-dir").and_then(|path| server.host_path(path)) else { return };

    // A running member keeps deleted files open, and loses them when it stops.
    let needed = if server.flag("wal-dir").is_some() { &["snap/db"][..] } else { &["snap/db", "wal"] };
    let missing =
        needed.iter().filter(|path| out.host.stat(&format!("{directory}/member/{path}")).is_missing());
    if missing.count() > 0 {
        let guide = crate::cmd!("pitstop explain etcd-member");
        let hint = &format!("put the data back, or rebuild the member as {guide} describes");
        out.stop(Topic::File, &directory, "no longer holds etcd's data, so the member cannot start", hint);
    }
    out.data.insert(directory, Data::Etcd);
}
