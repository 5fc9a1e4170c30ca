//! Runs command lines on a simulated host and implements its basic commands.

use tokio::time::Duration;

use super::archive::{self, Entry};
use super::filter;
use super::shell::{self, Connector, SimpleCommand};
use super::{Host, etcd_disk, etcd_health, kubeadm, packages, storage, sudo, systemd, units};
use crate::credentials::SSH_USER;

/// The `pgrep` line of a process that idles until shutdown on every Ubuntu host. Its name resembles that of a
/// running upgrade.
const UPGRADE_WATCHER: &str =
    "612 /usr/bin/python3 /usr/share/unattended-upgrades/unattended-upgrade-shutdown --wait-for-signal";

/// The output and exit status of a command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub status: u32,
    /// Whether the connection drops before the exit status is sent.
    pub drops_connection: bool,
}

impl Output {
    /// Returns a successful result with `text` on stdout.
    pub fn text(text: impl Into<String>) -> Self {
        Self { stdout: text.into().into_bytes(), ..Self::default() }
    }

    /// Returns a successful result with `text` and a newline on stdout.
    pub fn line(text: impl Into<String>) -> Self {
        Self::text(text.into() + "\n")
    }

    /// Returns a failed result with `message` and a newline on stderr.
    pub fn failure(status: u32, message: impl Into<String>) -> Self {
        Self { stderr: (message.into() + "\n").into_bytes(), status, ..Self::default() }
    }

    /// Returns the result of `ls` for paths that exist and paths that do not.
    pub fn listing(present: &[&str], missing: &[&str]) -> Self {
        let errors =
            missing.iter().map(|path| format!("ls: cannot access '{path}': No such file or directory"));
        let status = if missing.is_empty() { 0 } else { 2 };
        Self { stderr: join_lines(errors).into_bytes(), status, ..Self::text(join_lines(present)) }
    }

    /// Returns a result with this exit status and no output.
    pub fn status(status: u32) -> Self {
        Self { status, ..Self::default() }
    }
}

/// The privileges and standard input of a command.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    pub is_root: bool,
    pub stdin: Vec<u8>,
}

impl Host {
    /// Runs a command line as the SSH user.
    pub async fn run(&self, line: &str) -> Output {
        self.run_as(line, false).await
    }

    /// Runs a program as root.
    pub async fn run_as_root(&self, argv: &[String]) -> Output {
        self.execute(&as_strs(argv), &Caller { is_root: true, stdin: Vec::new() }).await
    }

    /// Runs a command line as root or as the SSH user.
    pub(super) async fn run_as(&self, line: &str, is_root: bool) -> Output {
        self.run_with_input(line, is_root, Vec::new()).await
    }

    /// Runs a command line whose first command reads `input`.
    pub(crate) async fn run_with_input(&self, line: &str, is_root: bool, input: Vec<u8>) -> Output {
        if let Some(misbehavior) = self.misbehavior(line) {
            return misbehavior.output().await;
        }
        let commands = match shell::parse(line) {
            Ok(commands) => commands,
            Err(error) => return Output::failure(2, format!("sh: 1: Syntax error: {}", error.0)),
        };

        let mut combined = Output::default();
        let mut piped = input;
        for (index, command) in commands.iter().enumerate() {
            let is_skipped = match command.connector {
                Connector::And => combined.status != 0,
                Connector::Or => combined.status == 0,
                Connector::Always | Connector::Pipe => false,
            };
            if is_skipped {
                continue;
            }

            let reads = index == 0 || command.connector == Connector::Pipe;
            let stdin = if reads { std::mem::take(&mut piped) } else { Vec::new() };
            let mut output =
                Box::pin(self.execute(&as_strs(&command.argv), &Caller { is_root, stdin })).await;
            apply_redirections(command, &mut output);

            if commands.get(index + 1).is_some_and(|next| next.connector == Connector::Pipe) {
                piped = std::mem::take(&mut output.stdout);
            }
            combined.stdout.append(&mut output.stdout);
            combined.stderr.append(&mut output.stderr);
            combined.status = output.status;

            if output.drops_connection {
                return Output { drops_connection: true, ..combined };
            }
            if command.argv.first().is_some_and(|arg| arg == "exec" || arg == "exit") {
                break;
            }
        }
        combined
    }

    /// Runs one simple command.
    pub(super) async fn execute(&self, argv: &[&str], caller: &Caller) -> Output {
        let Some((program, arguments)) = argv.split_first() else { return Output::default() };
        let name = program.rsplit('/').next().unwrap_or(program);
        match name {
            "true" | ":" | "sync" | "cd" => Output::default(),
            "false" => Output::status(1),
            "exit" => Output::status(arguments.first().and_then(|code| code.parse().ok()).unwrap_or(0)),
            "echo" => Output::line(arguments.join(" ")),
            "cat" => self.cat(arguments, caller),
            "test" | "[" => self.test(arguments),
            "whoami" => Output::line(if caller.is_root { "root" } else { SSH_USER }),
            "id" => id(arguments, caller),
            "hostname" => Output::line(self.machine().name()),
            "uname" => self.uname(arguments),
            "uptime" => self.uptime_command(arguments),
            "df" => self.df(arguments),
            "du" => self.du(arguments),
            "install" | "find" | "mv" | "rm" if storage::is_addressed(arguments) => {
                self.storage_command(name, arguments, caller)
            }
            "find" if arguments.contains(&"db.tmp*") => etcd_disk::temp_files(self, caller),
            "ls" if arguments.first() == Some(&"-d") => self.ls_directory(arguments),
            "ls" if arguments.last() == Some(&"/lib/modules") => self.list_kernels(),
            "stat" if arguments.starts_with(&["-c", "%W %Y %n"]) => self.stat_times(&arguments[2..]),
            "tar" => self.tar(arguments, caller),
            "curl" => etcd_health::curl(self, arguments).await,
            "sudo" => sudo::sudo(self, arguments, &caller.stdin).await,
            "systemctl" => systemd::systemctl(self, arguments, caller),
            "systemd-inhibit" => systemd::inhibit(self, arguments),
            "reboot" => systemd::reboot(self, caller),
            "env" => self.env(arguments, caller).await,
            "pgrep" if arguments.len() == 2 && arguments[0] == "-x" => self.find_process(arguments[1]),
            "pgrep" => self.pgrep(),
            "date" if arguments == ["+%s"] => Output::line(crate::entropy::now().as_second().to_string()),
            "find" | "tail" if arguments.iter().any(|argument| argument.starts_with("/var/log/pods")) => {
                self.read_pod_logs(name, arguments, caller)
            }
            "fuser" => Output::status(u32::from(!self.faults().upgrading)),
            "journalctl" if units::is_invocation_query(arguments) => {
                self.inner.software.units.journal(arguments)
            }
            "journalctl" if caller.is_root => self.kubelet_journal(),
            "flock" => Output::status(u32::from(self.faults().upgrading)),
            "sleep" => self.sleep(arguments).await,
            "sh" | "bash" => self.subshell(arguments, caller).await,
            "command" | "which" => self.which(arguments),
            "exec" => Box::pin(self.execute(arguments, caller)).await,
            "systemd-run" => units::systemd_run(self, arguments, caller),
            "ls" | "sed" | "dpkg-query" | "apt-get" | "apt-mark" => {
                packages::run(self, name, arguments, caller)
            }
            "grep" if caller.stdin.is_empty() => packages::run(self, name, arguments, caller),
            "stat" if arguments.last() == Some(&"/sys/fs/cgroup") => Output::line("cgroup2fs"),
            "crictl" if !self.faults().no_crictl => kubeadm::pull_image(self, arguments, caller),
            "ctr" => kubeadm::pull_image(self, arguments, caller),
            "kubeadm" => kubeadm::run(self, arguments, caller, &units::Log::default()).await,
            "kubelet" => Output::line(format!("Kubernetes {}", self.inner.software.version("kubelet"))),
            "head" | "tail" | "grep" | "wc" => filter::run(name, arguments, &caller.stdin),
            _ => Output::failure(127, format!("bash: line 1: {program}: command not found")),
        }
    }

    fn which(&self, arguments: &[&str]) -> Output {
        let name = arguments.iter().find(|argument| !argument.starts_with('-')).copied().unwrap_or_default();
        let installed = [
            "systemctl",
            "systemd-inhibit",
            "sudo",
            "curl",
            "tar",
            "uname",
            "cat",
            "df",
            "flock",
            "pgrep",
            "crictl",
            "ctr",
        ];
        let is_present = installed.contains(&name) && !(name == "crictl" && self.faults().no_crictl);
        if is_present { Output::line(format!("/usr/bin/{name}")) } else { Output::status(1) }
    }

    /// Implements `pgrep -a` for the programs that modify a host.
    fn pgrep(&self) -> Output {
        let mut processes = vec![UPGRADE_WATCHER.to_owned()];
        let upgrade = "4121 /usr/bin/python3 /usr/bin/unattended-upgrade";
        processes.extend(self.faults().upgrading.then(|| upgrade.to_owned()));
        processes.extend(self.inner.software.units.kubeadm_processes(self));
        processes.extend(self.patching_processes());
        Output::text(join_lines(processes))
    }

    /// Implements `env`, ignoring the variable assignments.
    async fn env(&self, arguments: &[&str], caller: &Caller) -> Output {
        let assignments = arguments.iter().take_while(|arg| arg.contains('=') || **arg == "-i").count();
        Box::pin(self.execute(&arguments[assignments..], caller)).await
    }

    async fn subshell(&self, arguments: &[&str], caller: &Caller) -> Output {
        match arguments {
            ["-c", _, "pitstop-start", directory, _, command, launcher @ ..] => {
                self.start_patch(directory, command, !launcher.is_empty(), caller.is_root)
            }
            ["-c", _, storage::RECEIVER, rest @ ..] => self.storage_command(storage::RECEIVER, rest, caller),
            ["-c", _, "pitstop-next-boot", queries @ ..] => self.answer_boot_queries(queries, caller),
            ["-c", _, "pitstop-connect", addresses @ ..] => self.connect(addresses),
            ["-c", _, "pitstop-status", directory, offset] => self.patch_status(directory, offset),
            ["-ec", _, "pitstop-preview", .., version] => kubeadm::preview_images(self, version),
            ["-c", line, ..] if line.contains("madison kubeadm") => packages::list_available_versions(line),
            ["-c" | "-ec" | "-lc", line, ..] => Box::pin(self.run_as(line, caller.is_root)).await,
            _ => Output::failure(2, "sh: only -c is simulated"),
        }
    }

    async fn sleep(&self, arguments: &[&str]) -> Output {
        match arguments.first().and_then(|seconds| seconds.parse::<f64>().ok()) {
            Some(seconds) if (0.0..=3600.0).contains(&seconds) => {
                tokio::time::sleep(self.inner.pace.scale(Duration::from_secs_f64(seconds))).await;
                Output::default()
            }
            _ => Output::failure(1, "sleep: invalid time interval"),
        }
    }

    /// Returns the generated content of a system file, or `None` if `path` is not one.
    pub(super) fn system_file(&self, path: &str) -> Option<String> {
        let faults = self.faults();
        let machine = self.machine();
        let seconds = self.uptime().as_secs_f64();
        let text = match path {
            "/proc/sys/kernel/random/boot_id" => machine.boot_id() + "\n",
            "/proc/uptime" => format!("{seconds:.2} {:.2}\n", seconds * 3.7),
            "/proc/sys/kernel/osrelease" => self.kernel() + "\n",
            "/proc/sys/kernel/hostname" | "/etc/hostname" => machine.name().to_owned() + "\n",
            "/etc/machine-id" => machine.machine_id() + "\n",
            "/etc/os-release" | "/usr/lib/os-release" => self.os_release(),
            "/sys/kernel/kexec_loaded" => format!("{}\n", u32::from(faults.kexec_loaded)),
            "/proc/swaps" => "Filename\tType\tSize\tUsed\tPriority\n".to_owned(),
            "/proc/mounts" => "/dev/sda3 / ext4 rw,relatime 0 0\n/dev/sda2 /boot ext4 rw 0 0\n".to_owned(),
            "/etc/fstab" => format!("UUID=5a1d / ext4 defaults 0 1\n{}", faults.fstab),
            "/run/reboot-required" | "/var/run/reboot-required" if faults.reboot_required => {
                "*** System restart required ***\n".to_owned()
            }
            "/run/reboot-required.pkgs" | "/var/run/reboot-required.pkgs" if faults.reboot_required => {
                "linux-image-generic\n".to_owned()
            }
            super::pending_reboot::HINT_MARKER if faults.reboot_hint => String::new(),
            _ => return None,
        };
        Some(text)
    }

    fn os_release(&self) -> String {
        let os = &self.inner.facts.os;
        let mut parts = os.split(' ');
        let name = parts.next().unwrap_or("Linux");
        let version = parts.next().unwrap_or_default();
        let id = name.to_lowercase();
        let short = version.split('.').take(2).collect::<Vec<_>>().join(".");
        format!(
            "PRETTY_NAME=\"{os}\"\nNAME=\"{name}\"\nVERSION_ID=\"{short}\"\nVERSION=\"{version}\"\nID={id}\n"
        )
    }

    fn cat(&self, arguments: &[&str], caller: &Caller) -> Output {
        let mut output = Output::default();
        let paths = arguments.iter().filter(|argument| !argument.starts_with('-'));
        if paths.clone().next().is_none() {
            return Output { stdout: caller.stdin.clone(), ..output };
        }

        for path in paths {
            match self.read_file(path, caller) {
                Ok(content) => output.stdout.extend(content),
                Err(error) => {
                    output.stderr.extend(format!("cat: {path}: {error}\n").bytes());
                    output.status = 1;
                }
            }
        }
        output
    }

    pub(super) fn read_file(&self, path: &str, caller: &Caller) -> Result<Vec<u8>, &'static str> {
        match (self.system_file(path), self.inner.files.get(path)) {
            (Some(text), _) => Ok(text.into_bytes()),
            (_, Some(file)) if caller.is_root || file.mode & 0o004 != 0 => Ok(file.content.clone()),
            (_, Some(_)) => Err("Permission denied"),
            _ if self.has_directory(path) => Err("Is a directory"),
            _ => Err("No such file or directory"),
        }
    }

    fn has_directory(&self, path: &str) -> bool {
        matches!(path, "/" | "/proc/1" | "/etc" | "/run" | "/boot" | "/var" | "/tmp")
            || (path == "/run/nextroot" && self.faults().nextroot)
            || self.inner.files.has_directory(path)
    }

    fn test(&self, arguments: &[&str]) -> Output {
        let arguments = arguments.strip_suffix(&["]"]).unwrap_or(arguments);
        let is_file = |path: &str| self.system_file(path).is_some() || self.inner.files.get(path).is_some();
        let is_true = match arguments {
            ["-e" | "-r", path] => is_file(path) || self.has_directory(path),
            ["-f" | "-s", path] => is_file(path),
            ["-d", path] => self.has_directory(path),
            ["-n", text] => !text.is_empty(),
            ["-z", text] => text.is_empty(),
            ["!", "-e", path] => !is_file(path) && !self.has_directory(path),
            _ => return Output::failure(2, "test: unknown condition"),
        };
        Output::status(u32::from(!is_true))
    }

    fn uname(&self, arguments: &[&str]) -> Output {
        Output::line(match arguments {
            [] | ["-s"] => "Linux".to_owned(),
            ["-r"] => self.kernel(),
            ["-m"] => "x86_64".to_owned(),
            ["-n"] => self.machine().name().to_owned(),
            _ => format!("Linux {} {} #1 SMP x86_64 GNU/Linux", self.machine().name(), self.kernel()),
        })
    }

    fn uptime_command(&self, arguments: &[&str]) -> Output {
        let uptime = self.uptime();
        if arguments.contains(&"-s") {
            let since = crate::entropy::now().checked_sub(uptime).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
            return Output::line(since.strftime("%Y-%m-%d %H:%M:%S").to_string());
        }
        let minutes = uptime.as_secs() / 60;
        let days = minutes / 1440;
        let hours = minutes / 60 % 24;
        let rest = minutes % 60;
        Output::line(format!("up {days} days, {hours} hours, {rest} minutes"))
    }

    pub(super) fn df(&self, arguments: &[&str]) -> Output {
        let used = if self.faults().boot_full { 1_992_552 } else { 312_840 };
        let total = 1_992_552;
        let header = "Filesystem     1024-blocks      Used Available Capacity Mounted on\n";
        let path = arguments.iter().rfind(|argument| !argument.starts_with('-')).copied().unwrap_or("/");
        let (device, total, used, mount) = match path {
            path if path.starts_with("/boot") => ("/dev/sda2", total, used, "/boot"),
            path if path.starts_with('/') && self.faults().root_full => {
                ("/dev/sda3", 81_106_868, 80_900_000, "/")
            }
            path if path.starts_with('/') => ("/dev/sda3", 81_106_868, 23_447_120, "/"),
            path => return Output::failure(1, format!("df: {path}: No such file or directory")),
        };

        let used = etcd_disk::free_kib(self, path).map_or(used, |free| total - free);
        let percent = (used * 100_u64).div_ceil(total);
        let available = total - used;
        Output::text(format!(
            "{header}{device:<14} {total:>11} {used:>9} {available:>9} {percent:>7}% {mount}\n"
        ))
    }

    /// Implements `ls -d -- PATH...`.
    fn ls_directory(&self, arguments: &[&str]) -> Output {
        let paths = arguments.iter().filter(|argument| !argument.starts_with('-'));
        let is_present = |path: &&&str| self.inner.files.get(path).is_some() || self.has_directory(path);
        let (present, missing): (Vec<&str>, Vec<&str>) = paths.partition(is_present);
        Output::listing(&present, &missing)
    }

    /// Implements `du -sk PATH`.
    fn du(&self, arguments: &[&str]) -> Output {
        let path = arguments.last().copied().unwrap_or_default();
        let bytes: usize = self.inner.files.walk(path).map(|(_, file)| file.content.len()).sum();
        Output::line(format!("{}\t{path}", bytes.div_ceil(1024)))
    }

    fn tar(&self, arguments: &[&str], caller: &Caller) -> Output {
        let Some(tar_args) = archive::parse_args(arguments) else {
            return Output::failure(2, "tar: only -c to standard output, without compression, is simulated");
        };

        let mut errors = Vec::new();
        let mut entries: Vec<(String, u32, Option<&[u8]>)> = Vec::new();
        let prefix = format!("{}/", tar_args.directory.trim_end_matches('/'));
        for path in &tar_args.paths {
            let from = format!("{prefix}{}", path.trim_start_matches('/'));
            let mut found = false;
            for (name, file) in self.inner.files.walk(&from) {
                found = true;
                if !caller.is_root && file.mode & 0o004 == 0 {
                    errors.push(format!("{name}: Cannot open: Permission denied"));
                    continue;
                }
                let stored = name.strip_prefix(&prefix).unwrap_or(name).trim_start_matches('/');
                if tar_args.excludes.iter().any(|path| stored.starts_with(path)) {
                    continue;
                }
                archive::add_parents(&mut entries, stored, path);
                entries.push((stored.to_owned(), file.mode, Some(&file.content)));
            }

            if !found {
                errors.push(format!("{path}: Cannot stat: No such file or directory"));
            }
        }

        let modified = u64::try_from(crate::entropy::now().as_second()).unwrap_or_default();
        let modified = modified - modified % 86_400;
        let entries =
            entries.iter().map(|&(ref path, mode, content)| Entry { path, mode, modified, content });
        let (stdout, too_long) = archive::write(entries);
        errors.extend(too_long.iter().map(|path| format!("{path}: file name is too long; not dumped")));

        if !errors.is_empty() {
            errors.push("Exiting with failure status due to previous errors".to_owned());
        }

        let status = if errors.is_empty() { 0 } else { 2 };
        let stderr = join_lines(errors.iter().map(|error| format!("tar: {error}")));
        Output { stdout, stderr: stderr.into_bytes(), status, drops_connection: false }
    }
}

/// Concatenates `texts`, ending each with a newline.
pub fn join_lines<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> String {
    texts.into_iter().map(|text| format!("{}\n", text.as_ref())).collect()
}

pub fn as_strs(argv: &[String]) -> Vec<&str> {
    argv.iter().map(String::as_str).collect()
}

fn apply_redirections(command: &SimpleCommand, output: &mut Output) {
    if command.merge_stderr {
        output.stdout.append(&mut output.stderr);
    }
    if command.discard_stdout {
        output.stdout.clear();
    }
    if command.discard_stderr {
        output.stderr.clear();
    }
}

fn id(arguments: &[&str], caller: &Caller) -> Output {
    let (uid, name) = if caller.is_root { (0, "root") } else { (1000, SSH_USER) };
    match arguments {
        ["-u"] => Output::line(uid.to_string()),
        ["-un" | "-nu"] => Output::line(name),
        _ => Output::line(format!("uid={uid}({name}) gid={uid}({name}) groups={uid}({name})")),
    }
}
