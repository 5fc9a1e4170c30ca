//! A simulated machine behind a real SSH server. sshd stops and starts with the machine's power, and real
//! programs handle the commands.
//!
//! Only the boot ID, machine ID, sudoers and `systemctl` are faked, by bind mounts in a per-command
//! namespace. Without permission to mount, the command line is rewritten to use the fakes instead, and the
//! user is never reported as root.

use super::server::Server;
use super::sudo::can_mount;
use pitstop::backend::dial::Dialer;
use pitstop::backend::host::{Hosts, SshOptions};
use pitstop::sim::machine::Machine;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinHandle;

/// How `systemctl reboot` behaves before the machine goes down.
#[derive(Clone, Copy)]
pub enum RebootBehavior {
    /// The command exits 0 immediately.
    Exits,
    /// The command is still running when sshd stops, so there is no exit status.
    Disconnects,
}

/// The SSH endpoint of a simulated machine.
pub struct SshHost {
    pub hosts: Hosts,
    root: PathBuf,
    power_task: JoinHandle<()>,
}

impl Drop for SshHost {
    fn drop(&mut self) {
        self.power_task.abort();
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

impl SshHost {
    pub fn start(machine: &Machine, behavior: RebootBehavior) -> Self {
        let root = tempfile::tempdir().expect("dir").keep();
        let server = Server::start(&format!("ForceCommand {}", root.join("answer").display()));
        write_machine_files(&root, machine, behavior);
        let address = format!("127.0.0.1:{}", server.port);
        let options = SshOptions { addresses: [(machine.name().into(), address)].into(), ..server.options() };
        let power_task = tokio::spawn(follow_power_state(server, machine.clone(), root.clone()));
        Self { hosts: Hosts::new(options, Dialer::tcp()), root, power_task }
    }

    /// Returns the exact command line of every reboot request.
    pub fn reboot_requests(&self) -> Vec<String> {
        let commands = std::fs::read_to_string(self.root.join("asked")).unwrap_or_default();
        commands
            .lines()
            .filter(|line| line.ends_with("systemctl reboot") && !line.contains(" -l "))
            .map(str::to_owned)
            .collect()
    }
}

/// Writes the machine's fake files and the scripts that handle SSH commands.
fn write_machine_files(root: &Path, machine: &Machine, behavior: RebootBehavior) {
    let write = |name: &str, text: &str, mode: u32| {
        let path = root.join(name);
        std::fs::write(&path, text).expect("write");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("mode");
    };

    let dir = root.display();
    std::fs::set_permissions(root, std::fs::Permissions::from_mode(0o755)).expect("mode");
    write("boot_id", &machine.boot_id(), 0o644);
    write("machine-id", &machine.machine_id(), 0o644);
    write("sudoers", "nobody ALL=(root) NOPASSWD: /usr/bin/systemctl reboot\n", 0o440);

    let on_reboot = match behavior {
        RebootBehavior::Exits => "exit 0",
        RebootBehavior::Disconnects => "sleep 60",
    };
    let systemctl = format!(
        "#!/bin/sh\ncase \"$*\" in\nreboot) echo once >> {dir}/reboots; {on_reboot} ;;\nis-system-running) echo running ;;\n\
         is-active*) echo inactive; exit 3 ;;\nesac\n"
    );
    write("systemctl", &systemctl, 0o755);

    let inside = format!(
        "#!/bin/sh\nfor pair in boot_id:/proc/sys/kernel/random/boot_id machine-id:/etc/machine-id sudoers:/etc/sudoers \
         systemctl:/usr/bin/systemctl; do\n  mount --bind \"{dir}/${{pair%%:*}}\" \"${{pair#*:}}\" || exit 97\ndone\n\
         exec setpriv --reuid nobody --regid nogroup --clear-groups sh -c \"$SSH_ORIGINAL_COMMAND\"\n"
    );
    write("inside", &inside, 0o755);

    let launcher = if can_mount() && Path::new("/usr/bin/systemctl").exists() {
        format!("exec unshare -mpf --mount-proc -- {dir}/inside")
    } else {
        format!(
            "exec sh -c \"$(printf '%s' \"$SSH_ORIGINAL_COMMAND\" | sed -e \"s#^env 'LC_ALL=C' ##\" -e 's#^sudo -n ##' -e 's#^/usr/bin/systemctl#systemctl#' \
             -e 's#^systemctl#{dir}/systemctl#' -e 's#/proc/sys/kernel/random/boot_id#{dir}/boot_id#' \
             -e 's#cat /etc/machine-id#cat {dir}/machine-id#' -e 's#^id -u$#echo 1000#')\""
        )
    };

    write(
        "answer",
        &format!("#!/bin/sh\nprintf '%s\\n' \"$SSH_ORIGINAL_COMMAND\" >> {dir}/asked\n{launcher}\n"),
        0o755,
    );
}

/// Reboots the machine when its fake `systemctl` is called, and keeps sshd running only while the machine is
/// on.
async fn follow_power_state(mut server: Server, machine: Machine, root: PathBuf) {
    let mut power = machine.power();
    let mut handled = 0;
    let mut was_on = true;
    loop {
        let requested = std::fs::read_to_string(root.join("reboots")).unwrap_or_default().lines().count();
        if requested > handled {
            handled = requested;
            machine.reboot();
        }

        let state = power.borrow_and_update().clone();
        match (std::mem::replace(&mut was_on, state.on), state.on) {
            (true, false) => server.stop(),
            (false, true) => {
                std::fs::write(root.join("boot_id"), &state.boot_id).expect("boot id");
                server.start_again();
            }
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
