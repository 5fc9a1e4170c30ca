//! A remedy on the command line finds its nodes and its consent.

use super::{Site, WORKER};
use std::process::{Child, Stdio};
use std::time::Duration;

/// Starts a cluster in which the PDB `shop/web` blocks each of three workers.
fn site(fields: &str) -> Site {
    Site::new(&format!(
        "{}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\nport = 80\n\
         max_surge = 1\nmax_unavailable = 0\nbudget = {{ min_available = 3 }}\n{fields}",
        super::SMALL
    ))
}

fn count_blocks(site: &Site) -> usize {
    site.run("resolve -o json").json()["blocks"].as_array().expect("a list").len()
}

#[test]
fn several_cordoned_nodes_are_taken_in_turn() {
    for (remedy, remaining) in [("surge", 0), ("relax", 0), ("delete-healthy", 1)] {
        let site = site("");
        assert_eq!(site.run("cordon worker-1 worker-2 --yes").code, 0);
        assert_eq!(count_blocks(&site), 2);

        let ended = site.run(&format!("resolve shop/web --remedy {remedy} --yes"));
        assert_eq!((ended.code, count_blocks(&site)), (0, remaining), "{ended:?}");
    }
}

/// Starts a run that the PDB blocks, and returns once it has cordoned [`WORKER`].
fn start_blocked(site: &Site, args: &str) -> Child {
    let args = format!("{args} --delete-emptydir-data --accept drain-blocked=agreed");
    let mut command = if args.starts_with("runner") {
        site.runner("job", &args)
    } else {
        site.command(&format!("{args} --yes"))
    };
    let mut child = command.stdout(Stdio::null()).spawn().expect("pitstop runs");
    while !site.node(WORKER).cordoned {
        assert_eq!(child.try_wait().expect("a process"), None, "{args}");
        std::thread::sleep(Duration::from_millis(50));
    }
    child
}

fn kill(mut child: Child) {
    child.kill().and_then(|()| child.wait()).expect("its end");
}

#[test]
fn remedy_uses_the_consent_of_the_waiting_run() {
    for (run, remedy, state) in [
        ("drain worker-1 --pod-selector app=web", "surge", "state"),
        ("drain worker-1", "restart", "state"),
        ("runner roll worker-1 --no-canary", "relax", "another-machine"),
    ] {
        let site = site("empty_dir = true");
        let waiting = start_blocked(&site, run);

        let mut command = site.command(&format!("resolve shop/web --remedy {remedy} --yes"));
        let ended = super::Ended::of(command.env("XDG_STATE_HOME", site.served.home().join(state)));
        kill(waiting);
        assert_eq!((ended.code, count_blocks(&site)), (0, 0), "{run}: {ended:?}");
    }
}

#[test]
fn consent_covers_only_the_node_of_a_drain_in_progress() {
    let site = site("empty_dir = true");
    let waiting = start_blocked(&site, "drain worker-1");
    site.run("cordon worker-2 --yes");
    let other_node = site.run("resolve shop/web --remedy surge --node worker-2 --yes");
    let both_nodes = site.run("resolve shop/web --remedy surge --yes");
    kill(waiting);
    assert_eq!((other_node.code, both_nodes.code), (2, 2));

    let restart = "resolve shop/web --remedy restart --node worker-1 --yes";
    assert_eq!((site.run(restart).code, count_blocks(&site)), (2, 2));
    assert_eq!((site.run(&format!("{restart} --delete-emptydir-data")).code, count_blocks(&site)), (0, 0));
}

#[test]
fn pdb_is_named_as_for_kubectl() {
    let in_namespace = |namespace: &str, name: &str| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = '{namespace}'\nname = '{name}'\n\
             budget = {{ min_available = 1 }}\n"
        )
    };
    let site =
        site(&(in_namespace("default", "web") + &in_namespace("pdb", "odd") + &in_namespace("shop", "odd")));
    let named = |args: &str| {
        let budget = &site.run(&format!("resolve {args} -o json")).json()["budget"];
        format!(
            "{}/{}",
            budget["namespace"].as_str().expect("a PDB"),
            budget["name"].as_str().expect("a PDB")
        )
    };

    for args in
        ["-n shop web", "-n shop pdb/web", "pdb web -n shop", "poddisruptionbudget.policy/web -n shop"]
    {
        assert_eq!(named(args), "shop/web", "{args}");
    }
    assert_eq!(named("web"), "default/web");
    assert_eq!(named("-n default shop/web"), "shop/web");
    assert_eq!(named("-n shop pdb/odd"), "pdb/odd");

    site.kubectl("config set-context --current --namespace shop");
    assert_eq!(named("pdb/web"), "shop/web");
}

#[test]
fn recommendation_is_on_the_first_screen() {
    let ended = site("").run("resolve shop/web");
    assert!(ended.stdout.lines().take(10).any(|line| line.starts_with("recommended: ")), "{ended:?}");
}
