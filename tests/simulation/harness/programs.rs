//! The hooks, commands, provisioner and BMCs that users have configured, played in virtual time.

use crate::case::{CommandEffect, Meanwhile, Mess};
use crate::harness::world::World;
use futures::FutureExt as _;
use pitstop::backend::Bmc;
use pitstop::backend::power::{IpmiOptions, PasswordSource, Protocol};
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::domain::{Failure, FailureKind};
use pitstop::engine::CommandSpec;
use pitstop::engine::service::ServiceOptions;
use pitstop::engine::setup::health_options::HealthCheck;
use pitstop_testkit::history::{Fact, Program};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Output};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Never started, but pitstop verifies that it exists.
const PROGRAM: &str = "true";

/// The last argument of a command that the user has corrected.
const EDITED: &str = "edited";
const FAILING_CHECK: &str = "unhealthy";

fn command(args: &str) -> CommandSpec {
    let argv = std::iter::once(PROGRAM).chain(args.split(' ')).map(str::to_owned).collect();
    CommandSpec { argv, timeout: Duration::from_mins(2) }
}

/// Adds hooks and a health check to a user's configuration.
pub fn configure_hooks(service: &mut ServiceOptions) {
    service.before = Some(command("before"));
    service.after = Some(command("after"));
    service.health.before_node = Some(command("before {node}"));
    service.health.after_node = Some(command("after {node}"));
    let CommandSpec { argv, timeout } = command("health");
    let check = HealthCheck { name: "storage".to_owned(), args: argv, timeout, ..HealthCheck::default() };
    service.health.checks.push(HealthCheck { command_timeout: timeout, ..check });
}

/// Adds the programs that the cluster of the case has to a user's configuration.
pub fn configure(service: &mut ServiceOptions, world: &World) {
    if world.spec.hooks {
        configure_hooks(service);
    }
    if world.spec.mess == Some(Mess::BrokenSafeguard) {
        service.defects.push(Failure::new(FailureKind::Denied, "a health check applies to no context"));
    }
    if !world.spec.programs {
        return;
    }

    service.program = vec![PROGRAM.to_owned()];
    service.commands.insert("service".to_owned(), command("service {node}"));
    if world.spec.command == CommandEffect::DeclaredReboot {
        service.rebooting_commands.insert("service".to_owned());
    }
    service.replace.command = Some(command("provision {node}"));

    let password = world.dir.path().join("password");
    std::fs::write(&password, "password").expect("a file");
    std::fs::set_permissions(&password, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("a mode");

    for machine in world.sim.machines() {
        let bmc = Bmc {
            host: machine.name().to_owned(),
            port: None,
            user: "operator".to_owned(),
            password: PasswordSource::File(password.clone()),
            protocol: Protocol::Ipmi(IpmiOptions {
                program: PROGRAM.into(),
                interface: "lanplus".to_owned(),
                legacy_boot: false,
            }),
        };
        service.bmc.insert(machine.name().into(), bmc);
    }
}

/// Applies what the user has changed in the configuration between two attempts.
pub fn reconfigure(service: &mut ServiceOptions, world: &World) {
    match *world.meanwhile.lock() {
        Some(Meanwhile::EditCommand) => {
            for command in service.commands.values_mut().chain(&mut service.health.before_node) {
                command.argv.push(EDITED.to_owned());
            }
        }
        Some(Meanwhile::AddCheck) => service.health.checks.push(HealthCheck {
            name: "added".to_owned(),
            args: command(FAILING_CHECK).argv,
            timeout: Duration::from_secs(10),
            command_timeout: Duration::from_secs(10),
            ..HealthCheck::default()
        }),
        _ => {}
    }
}

/// Makes the programs that this thread starts act on `world`.
pub fn install(world: &Arc<World>) {
    if world.spec.hooks {
        world.history.add(Fact::HooksConfigured(true));
    }

    let world = Arc::downgrade(world);
    substitute_on_thread(move |args| {
        let world = world.upgrade().expect("a world");
        async move {
            let mut args: Vec<&str> = args.iter().map(String::as_str).collect();
            let is_edited = args.pop_if(|last| *last == EDITED).is_some();
            if matches!(args[..], ["service" | "before", _])
                && *world.meanwhile.lock() == Some(Meanwhile::EditCommand)
            {
                world.history.add(Fact::RanEditedCommand { is_current: is_edited });
            }

            let stdout = run(&world, &args).await;
            let fails = args == [FAILING_CHECK]
                || !world.healed.is_cancelled() && world.next_program_fails.swap(false, Ordering::Relaxed);
            Output {
                status: ExitStatus::from_raw(i32::from(fails) << 8),
                stdout: stdout.into(),
                stderr: Vec::new(),
            }
        }
        .boxed()
    });
}

/// Runs one program, and returns its output. It takes effect at once, so that it does even if pitstop is
/// killed meanwhile.
async fn run(world: &World, args: &[&str]) -> &'static str {
    let machine = |node: &str| world.sim.machine(node).expect("a machine");
    let ran = |program| world.history.add(Fact::Ran(program));
    let mut seconds = 3;
    match *args {
        ["before", ref node @ ..] => ran(Program::Before(node.first().map(|node| (*node).to_owned()))),
        ["after", ref node @ ..] => ran(Program::After(node.first().map(|node| (*node).to_owned()))),
        ["service", node] => {
            ran(Program::Command(node.to_owned()));
            seconds = 20;
            if world.spec.command != CommandEffect::Nothing {
                let host = world.sim.host(node).expect("a host");
                host.update_faults(|faults| faults.stop_job = seconds + 60);
                world
                    .is_command_rebooting
                    .store(world.spec.command == CommandEffect::LateReboot, Ordering::Relaxed);
                host.run("sudo -n systemctl reboot").await;
                world.is_command_rebooting.store(false, Ordering::Relaxed);
            }
        }
        ["provision", node] => {
            ran(Program::Provision(node.to_owned()));
            machine(node).replace();
        }
        ["-I", _, "-H", node, .., "power", "status"] => {
            return if machine(node).is_on() { "Chassis Power is on" } else { "Chassis Power is off" };
        }
        ["-I", _, "-H", node, .., "power", "cycle" | "on"] => {
            ran(Program::PowerCycle(node.to_owned()));
            let machine = machine(node).clone();
            machine.power_off();
            tokio::spawn(sleep(Duration::from_secs(5)).map(move |()| machine.power_on()));
        }
        // A health check, or pitstop's own check of a migration's new cluster.
        _ => {}
    }

    sleep(Duration::from_secs(seconds)).await;
    ""
}
