//! The container runtime at its next start, and what it needs to start a pod.

use super::RUNTIME_UNITS;
use super::comparison::{BootComparison, Data, Outlook};
use super::component::Component;
use super::kubelet::Kubelet;
use super::reading::{Format, file_name, items};
use super::services::require_at_boot;
use super::unit_file::UnitFile;
use super::units::Unit;
use pitstop_domain::Version;
use pitstop_domain::cluster::host::next_boot::Topic;
use serde_json::Value;

/// From this minor version on, the kubelet adopts the cgroup driver of containerd 2.
const DRIVER_FROM_RUNTIME: u32 = 31;

/// Returns the unit that serves the kubelet. Docker has a containerd of its own, and a host can have both.
pub(super) fn unit<'a>(out: &BootComparison<'a>) -> Option<Unit<'a>> {
    let endpoint = out.kubelet.as_ref()?.next.flag("container-runtime-endpoint").unwrap_or_default();
    let named: Vec<&str> =
        RUNTIME_UNITS.into_iter().filter(|name| file_name(endpoint).contains(name)).collect();
    let find = |names: &[&str]| out.units.in_use(names).or_else(|| out.units.running(names));
    find(&named).or_else(|| find(&RUNTIME_UNITS))
}

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let Some(kubelet) = out.kubelet.clone() else { return };
    let Some(unit) = unit(out) else { return out.skip("the container runtime (no unit found)") };
    let file = UnitFile::read(out.host, unit);
    let runtime =
        Component { argv: file.command_of("containerd").unwrap_or_default(), ..unit.component(out.host) };
    require_at_boot(out, unit, Outlook::Fails);
    file.compare(out, &runtime);

    let data = match unit.name() {
        "crio" => "/var/lib/containers",
        "cri-docker" | "cri-dockerd" => {
            if let Some(docker) = out.units.running(&["dockerd"]).or_else(|| out.units.find("docker")) {
                require_at_boot(out, docker, Outlook::Fails);
            }
            "/var/lib/docker"
        }
        _ => "/var/lib/containerd",
    };
    out.data.insert(data.to_owned(), Data::Cache);

    if compare_containerd(out, file, &runtime, &kubelet).is_some() {
        out.cover(unit.name());
    } else {
        out.cover(&format!("the unit {}", unit.name()));
        out.skip(&format!("{}'s configuration", unit.name()));
    }
}

/// The few lines of `containerd config dump` that the script lets through, with the headers of their tables.
#[derive(Clone, Copy)]
struct Dump<'a>(&'a str);

impl<'a> Dump<'a> {
    /// Returns the value, or the elements of the list, in the tables whose names end with `table`.
    fn values(self, table: &str, key: &str) -> Vec<&'a str> {
        let mut header = String::new();
        let mut values = Vec::new();
        for line in self.0.lines().map(str::trim) {
            if line.starts_with('[') {
                header = line.replace(['"', '\'', ']'], "");
            } else if let Some((name, value)) = line.split_once(" = ")
                && name == key
                && header.ends_with(table)
                && header.is_empty() == table.is_empty()
            {
                values.extend(value.split(',').map(|it| it.trim_matches(['[', ']', ' ', '"', '\''])));
            }
        }
        values.retain(|value| !value.is_empty());
        values
    }

    /// Other runtimes are often configured without being installed.
    fn of_default_runtime(self, table: &str, key: &str) -> Option<&'a str> {
        let name = self.values(".containerd", "default_runtime_name").pop()?;
        self.values(&format!(".runtimes.{name}{table}"), key).pop()
    }
}

/// Lets containerd itself read its configuration. Returns `None` if that was not possible.
fn compare_containerd(
    out: &mut BootComparison<'_>,
    file: UnitFile<'_>,
    runtime: &Component,
    kubelet: &Kubelet<'_>,
) -> Option<()> {
    let host = out.host;
    // A flag without its value would take the subcommand for one, and start the daemon.
    runtime.argv.last().filter(|last| host.is_root && (!last.starts_with('-') || last.contains('=')))?;
    let short_flag = runtime.argv.iter().skip_while(|word| *word != "-c").nth(1).map(String::as_str);
    let path = runtime.flag("config").or(short_flag).unwrap_or("/etc/containerd/config.toml");
    out.note_input(path);

    let status = host.status("containerd", file.unit.id())?;
    if status != 0 {
        let text = "is rejected by containerd, which will not start";
        out.stop(Topic::File, path, text, "see why with containerd config dump");
        return Some(());
    }

    let dump = Dump(host.get("containerd", file.unit.id())?);
    let is_accepted = host.stat(path).found().is_some_and(|file| runtime.has_accepted(file));
    if !is_accepted && dump.values("", "disabled_plugins").iter().any(|name| name.ends_with("cri")) {
        let text = "disables the CRI plugin, which the kubelet needs";
        out.stop(Topic::File, path, text, "remove cri from disabled_plugins");
    }

    for image in [dump.values(".cri", "sandbox_image"), dump.values(".pinned_images", "sandbox")].concat() {
        compare_image(out, image, "any pod");
    }
    compare_network_plugins(out, dump);

    if dump.of_default_runtime("", "runtime_type")? == "io.containerd.runc.v2" {
        compare_cgroup_driver(out, dump, kubelet, is_accepted);

        let program = dump.of_default_runtime(".options", "BinaryName").unwrap_or("runc");
        if (program.starts_with('/') || !file.sets("PATH")) && host.get("program", program) == Some("") {
            let text = "is missing; containerd's default runtime starts no container without it";
            out.stop(Topic::File, program, text, "install it, or correct containerd's configuration");
        }
    }
    Some(())
}

fn compare_cgroup_driver(
    out: &mut BootComparison<'_>,
    dump: Dump<'_>,
    kubelet: &Kubelet<'_>,
    is_accepted: bool,
) {
    let uses_systemd = dump.of_default_runtime(".options", "SystemdCgroup") == Some("true");
    let own = if uses_systemd { "systemd" } else { "cgroupfs" };
    let other = kubelet.next.flag("cgroup-driver").unwrap_or("cgroupfs");
    let is_adopted = dump.values("", "version").pop().is_some_and(|version| version >= "3")
        && Version::parse_lenient(&out.node.version).is_some_and(|it| it.minor >= DRIVER_FROM_RUNTIME);
    if own == other || is_adopted || !kubelet.is_known {
        return;
    }

    // A pod's cgroup shows both drivers. With cgroupfs, containerd takes a name for systemd as a plain path.
    let cgroups = Component::running(out.host, "pause").cgroups;
    let outlook = if cgroups.is_empty() && is_accepted && !kubelet.is_edited {
        Outlook::Proven
    } else if uses_systemd {
        Outlook::Fails
    } else if cgroups.contains(".slice:") {
        Outlook::Proven
    } else {
        // With cgroup v1, pods usually survive that.
        Outlook::fails_unless(cgroups.contains("name=systemd"))
    };

    let verb = if outlook == Outlook::Fails { "will" } else { "may" };
    let text =
        format!("is set to {own} for containerd and to {other} for the kubelet, so pods {verb} not run");
    out.predict(
        outlook,
        Topic::File,
        "the cgroup driver",
        &text,
        "make SystemdCgroup and cgroupDriver agree",
    );
}

/// Reports an image that must be pulled before `user` can start. Whether the registry has it is unknown.
pub(super) fn compare_image(out: &mut BootComparison<'_>, image: &str, user: &str) {
    if !out.host.is_root || unit(out).is_none_or(|unit| unit.name() != "containerd") {
        return out.skip("images");
    }
    if out.host.has_timed_out("images", "") {
        let text = "did not list its images in time";
        out.warn(Topic::Image, "containerd", text, "test it with sudo ctr -n k8s.io images ls");
    }
    if out.host.status("images", "") != Some(0) {
        return out.skip("images");
    }

    // The runtime adds a default registry and tag, and lists a digest without the tag.
    let wanted = image.rsplit('@').next().unwrap_or(image);
    let mut present = out.host.get("images", "").unwrap_or_default().lines();
    if !present.any(|name| name.ends_with(wanted) || name.ends_with(&format!("{wanted}:latest"))) {
        let text = format!("is not on the host, and must be pulled before {user} can start");
        out.warn(Topic::Image, image, &text, "check the image's name, and pull it manually");
    }
}

/// A network's agent may install its plugins again when it starts.
fn compare_network_plugins(out: &mut BootComparison<'_>, dump: Dump<'_>) {
    let host = out.host;
    let paths = dump.values(".cni", "conf_dir").pop().and_then(|it| host.list(it)).unwrap_or_default();
    let is_config = |path: &&String| matches!(path.rsplit('.').next(), Some("conf" | "conflist" | "json"));
    let Some(path) = paths.iter().find(is_config) else { return };
    let Some(text) = host.read(Format::Network, path).text() else { return out.skip(path) };
    let Ok(config) = serde_json::from_str::<Value>(text) else {
        return out.warn(Topic::File, path, "is not valid JSON, so pods get no network", "correct the file");
    };

    let directories = [dump.values(".cni", "bin_dir"), dump.values(".cni", "bin_dirs")].concat();
    let plugins = items(&config["plugins"]).chain([&config]);
    for name in plugins.flat_map(|it| [&it["type"], &it["ipam"]["type"]]).filter_map(Value::as_str) {
        let programs: Vec<String> = directories.iter().map(|it| format!("{it}/{name}")).collect();
        if let Some(program) =
            programs.last().filter(|_| programs.iter().all(|it| host.stat(it).is_missing()))
        {
            let text = format!("is missing, and {} needs it to start pods", file_name(path));
            out.warn(Topic::File, program, &text, "install the plugin");
        }
    }
}
