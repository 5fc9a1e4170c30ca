//! Runs OpenIPMI's `ipmi_sim` as a BMC for one machine that is initially off.

use pitstop_testkit::ports::free_port;
use pitstop_testkit::requirements::has_programs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

/// The password of the user `ipmiusr`.
pub const PASSWORD: &str = "PLANTED-good";

/// A running `ipmi_sim` process. It is killed on drop.
pub struct Simulator {
    pub dir: tempfile::TempDir,
    pub port: u16,
    pub program: PathBuf,
    process: Child,
}

impl Simulator {
    /// Starts the simulator. Prints a notice and returns `None` if it is not installed (`tests/run` installs
    /// it).
    pub fn start() -> Option<Self> {
        if !has_programs(&["ipmi_sim", "ipmitool"]) {
            return None;
        }

        let dir = tempfile::tempdir().expect("dir");
        let port = free_port();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("write");
        let power = dir.path().join("power");
        write("power", "0");

        let script = dir.path().join("chassis");
        // ipmi_sim calls this script with arguments such as `get power` or `set power 1`.
        let text = format!(
            "#!/bin/sh\nshift\nverb=$1; shift\nwhile [ $# -gt 0 ]; do\n  case \"$verb $1\" in\n    'get power') echo \"power:$(cat {0})\"; shift ;;\n    \
             'set power') echo \"$2\" > {0}; shift 2 ;;\n    'set boot') echo \"$2\" > {0}.boot; shift 2 ;;\n    'set '*) shift 2 ;;\n    *) echo \"$1:0\"; shift ;;\n  esac\ndone\n",
            power.display()
        );
        std::fs::write(&script, text).expect("write");
        make_executable(&script);

        write(
            "lan.conf",
            &format!(
                "name \"sim\"\nset_working_mc 0x20\nstartlan 1\n  addr 127.0.0.1 {port}\n  priv_limit admin\n  \
                 allowed_auths_callback none md2 md5 straight\n  allowed_auths_user none md2 md5 straight\n  \
                 allowed_auths_operator none md2 md5 straight\n  allowed_auths_admin none md2 md5 straight\n  \
                 guid a123456789abcdefa123456789abcdef\nendlan\nchassis_control \"{} 0x20\"\n\
                 user 1 true \"\" \"test\" user 10 none md2 md5 straight\n\
                 user 2 true \"ipmiusr\" \"{PASSWORD}\" admin 10 none md2 md5 straight\n",
                script.display()
            ),
        );

        write(
            "sim.emu",
            "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nsel_enable 0x20 1000 0x0a\nmc_enable 0x20\n",
        );

        // The simulator never lists its cipher suites. Pin one, or ipmitool waits several seconds on each
        // call.
        let program = dir.path().join("ipmitool");
        std::fs::write(&program, "#!/bin/sh\nexec ipmitool -C 3 \"$@\"\n").expect("write");
        make_executable(&program);

        let process = Command::new("ipmi_sim")
            .arg("-n")
            .arg("-c")
            .arg(dir.path().join("lan.conf"))
            .arg("-f")
            .arg(dir.path().join("sim.emu"))
            .arg("-s")
            .arg(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("ipmi_sim");

        let sim = Self { dir, port, program, process };
        sim.wait_until_ready();
        Some(sim)
    }

    /// Returns the boot device that was last set.
    pub fn next_boot(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("power.boot")).unwrap_or_default()
    }

    fn wait_until_ready(&self) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while Instant::now() < deadline {
            let result = Command::new(&self.program)
                .args([
                    "-I",
                    "lanplus",
                    "-H",
                    "127.0.0.1",
                    "-p",
                    &self.port.to_string(),
                    "-U",
                    "ipmiusr",
                    "-E",
                ])
                .args(["-N", "1", "-R", "1", "chassis", "power", "status"])
                .env("IPMI_PASSWORD", PASSWORD)
                .output();

            if result.is_ok_and(|output| output.status.success()) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("ipmi_sim is not responding");
    }
}

fn make_executable(path: &Path) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("mode");
}

impl Drop for Simulator {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
