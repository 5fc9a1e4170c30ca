//! The container runtime at its next start, and what it needs to start a pod.

use super::RUNTIME_UNITS;
use super::comparison::{Comparison, Data};
use super::component::Component;
use super::files::note_change;
use super::reading::{file_name, items};
use super::unit_file::UnitFile;
use pitstop_domain::base::shell;
use pitstop_domain::cluster::next_boot::{Difference, Topic};
use serde_json::Value;

const CNI_CONFIG: &str = "/etc/cni/net.d";

pub(super) fn compare(out: &mut Comparison<'_>) {
    let Some(unit) = out.units.in_use(&RUNTIME_UNITS).filter(|_| out.kubelet.is_some()) else { return };
    let file = UnitFile::read(out.host, unit);
    let runtime = Component { argv: file.command().unwrap_or_default(), ..unit.component(out.host) };
    file.compare(out, &runtime);

    let (configs, data) = match unit.name() {
        "containerd" => (
            vec![runtime.flag("config").unwrap_or("/etc/containerd/config.toml").to_owned()],
            "/var/lib/containerd",
        ),
        "crio" => (
            [vec!["/etc/crio/crio.conf".to_owned()], out.host.drop_ins(&["/etc/crio/crio.conf.d"])].concat(),
            "/var/lib/containers",
        ),
        _ => (vec!["/etc/docker/daemon.json".to_owned()], "/var/lib/docker"),
    };
    out.data.insert(data.to_owned(), Data::Cache);

    if runtime.argv.first().is_some_and(|program| file_name(program) == "containerd") {
        compare_containerd(out, &runtime, &configs[0], file.variables.contains_key("PATH"));
    }
    for path in &configs {
        if let Some(config) = out.host.stat(path).found() {
            note_change(out, &runtime, path, config);
        }
    }
}

/// Lets containerd itself read its configuration, and compares the few settings that the script lets through.
fn compare_containerd(out: &mut Comparison<'_>, runtime: &Component, path: &str, has_own_path: bool) {
    let host = out.host;
    if !host.is_root {
        return out.skip(path);
    }
    let line = shell::join([runtime.argv[0].as_str(), "--config", path]);
    let dump = host.get("containerd", &line).unwrap_or_default();
    let values = |key: &'static str| {
        let all = dump.lines().filter_map(move |line| line.trim().strip_prefix(key)?.strip_prefix(" = "));
        all.map(|value| value.trim_matches(['"', '\''])).filter(|value| !value.is_empty())
    };
    let is_accepted = host.stat(path).found().is_some_and(|file| runtime.has_accepted(file));

    match host.status("containerd", &line) {
        Some(0) => {}
        Some(1) => {
            let rejected = Difference::new(
                Topic::File,
                path,
                "is rejected by containerd, which will not start",
                "see why with containerd config dump",
            );
            return out.report(rejected.fatal_if(!is_accepted));
        }
        _ => return out.skip(path),
    }

    // With Docker, containerd runs without serving the kubelet.
    let Some(kubelet) = out
        .kubelet
        .clone()
        .filter(|it| it.next.flag("container-runtime-endpoint").is_none_or(|it| it.contains("containerd")))
    else {
        return;
    };

    if !is_accepted && values("disabled_plugins").any(|list| list.contains("cri\"") || list.contains("cri'"))
    {
        out.stop(
            Topic::File,
            path,
            "disables the CRI plugin, which the kubelet needs",
            "remove cri from disabled_plugins",
        );
    }

    let driver = if values("SystemdCgroup").any(|value| value == "true") { "systemd" } else { "cgroupfs" };
    let is_kubelet_edited = kubelet
        .next
        .flag("config")
        .and_then(|it| host.stat(it).found())
        .is_some_and(|it| kubelet.next.predates(it));

    if let Some(other) = kubelet
        .next
        .flag("cgroup-driver")
        .filter(|other| *other != driver && (!is_accepted || is_kubelet_edited))
    {
        let text = format!("will be {driver} in containerd, but {other} in the kubelet, so pods may not run");
        out.warn(Topic::File, "the cgroup driver", &text, "make SystemdCgroup and cgroupDriver agree");
    }

    for image in values("sandbox_image").chain(values("sandbox")) {
        compare_image(out, image, "any pod");
    }

    if out.is_hand_made()
        && !has_own_path
        && values("BinaryName").next().is_none()
        && host.get("program", "runc") == Some("")
    {
        out.stop(
            Topic::File,
            "runc",
            "is missing; containerd starts no container without it",
            "reinstall its package",
        );
    }

    compare_runtime_programs(out, dump, values("default_runtime_name").next_back().unwrap_or("runc"));
    if values("conf_dir").any(|directory| directory == CNI_CONFIG)
        && let Some(directory) = values("bin_dir").next()
    {
        compare_network_plugins(out, directory);
    }
}

/// Reports a missing program of the default runtime. Other runtimes are often configured without being
/// installed.
fn compare_runtime_programs(out: &mut Comparison<'_>, dump: &str, default: &str) {
    let mut runtime = "";
    for line in dump.lines().map(str::trim) {
        if let Some((_, rest)) = line.split_once(".runtimes.") {
            runtime = rest.split(['.', ']']).next().unwrap_or_default().trim_matches(['"', '\'']);
        } else if let Some(program) = line.strip_prefix("missing ")
            && runtime == default
        {
            let text = "is missing; containerd's default runtime starts no container without it";
            out.stop(Topic::File, program, text, "install it, or correct default_runtime_name");
        }
    }
}

/// Reports an image that must be pulled before `user` can start.
pub(super) fn compare_image(out: &mut Comparison<'_>, image: &str, user: &str) {
    if !out.host.is_root || out.units.in_use(&RUNTIME_UNITS).is_none_or(|unit| unit.name() != "containerd") {
        return;
    }

    let present = out.host.get("images", "").unwrap_or_default();
    // The runtime adds a default registry and tag, and lists a digest without the tag.
    let wanted = image.rsplit('@').next().unwrap_or(image);
    if !present.is_empty()
        && !present.lines().any(|name| name.ends_with(wanted) || name.ends_with(&format!("{wanted}:latest")))
    {
        out.warn(
            Topic::Image,
            image,
            &format!("is not on the host, and must be pulled before {user} can start"),
            "check the image's name, and pull it by hand",
        );
    }
}

/// A network's agent usually installs its plugins again when it starts, so a missing one is not fatal.
fn compare_network_plugins(out: &mut Comparison<'_>, directory: &str) {
    let paths = out.host.list(CNI_CONFIG).unwrap_or_default();
    let Some(path) =
        paths.iter().find(|path| matches!(path.rsplit('.').next(), Some("conf" | "conflist" | "json")))
    else {
        return;
    };
    let Some(text) = out.host.read(path).text() else { return };
    let Ok(config) = serde_json::from_str::<Value>(text) else {
        return out.warn(
            Topic::File,
            path,
            "is not valid JSON, so pods get no network",
            "correct or remove the file",
        );
    };

    let plugins = items(&config["plugins"])
        .chain([&config])
        .flat_map(|plugin| [&plugin["type"], &plugin["ipam"]["type"]]);
    for name in plugins.filter_map(Value::as_str) {
        let program = format!("{directory}/{name}");
        if out.host.stat(&program).is_missing() {
            out.warn(
                Topic::File,
                &program,
                &format!("is missing, and {} needs it to start pods", file_name(path)),
                "install the plugin, or remove a leftover configuration",
            );
        }
    }
}
