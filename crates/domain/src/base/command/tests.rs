//! Pastes built commands into a real shell and compares the arguments that the programs receive.

use super::*;
use crate::base::text::is_unprintable;
use crate::cmd;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const HOSTILE: [&str; 18] = [
    "web; echo injected #",
    "api budget",
    "$(echo injected)",
    "`echo injected`",
    "it's",
    "'; echo injected; '",
    "\"",
    "\\",
    "*",
    "~",
    "{}",
    "a | b && c > d",
    "a\necho injected",
    "ends with newlines\n\n",
    "\u{1b}[2J%s\\n'",
    "a\u{202e}ü\tb\r",
    "=x",
    "",
];

/// Runs a command in `sh` with stand-ins for the programs. Returns their arguments.
pub(crate) fn paste(command: &str) -> Vec<String> {
    assert!(!command.contains(is_unprintable), "{command:?}");
    let stubs = r#"kubectl() { printf '%s\0' "$@"; }; pitstop() { kubectl "$@"; }
        ssh() { [ "$1" = -- ] && shift; kubectl "$1"; shift; eval "kubectl $*"; }"#;
    let script = format!("{stubs}\n{command}");
    let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("sh runs");
    assert!(output.status.success() && output.stderr.is_empty(), "{command}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8").split_terminator('\0').map(str::to_owned).collect()
}

fn target(context: &str) -> Arc<CommandTarget> {
    let current_context = Some("blue".to_owned());
    Arc::new(CommandTarget { context: context.to_owned(), current_context, ..CommandTarget::default() })
}

#[test]
fn hostile_values_reach_the_program_unchanged() {
    for name in HOSTILE {
        let pasted = paste(&cmd!("kubectl -n {} get pdb/{} {}", name, name, ..[name, name]));
        assert_eq!(pasted, ["-n", name, "get", &format!("pdb/{name}"), name, name]);
        assert_eq!(paste(&cmd!("ssh {} cat {}", name, name)), [name, "cat", name]);
        assert_eq!(paste(&ssh_script(name, &cmd!("cat {}", name))), [name, "cat", name]);
    }
}

#[test]
fn hostile_context_names_reach_the_program_unchanged() {
    for name in HOSTILE.into_iter().filter(|name| !name.is_empty()) {
        let _target = target(name).enter();
        assert_eq!(paste(&cmd!("pitstop check")), ["--context", name, "check"]);
    }
}

#[test]
fn leading_dash_is_never_parsed_as_an_option() {
    let _target = target("-g").enter();
    let delete = cmd!("kubectl -n {} delete pdb {}", "shop", "--all");
    assert_eq!(delete, "kubectl --context=-g -n shop delete pdb -- --all");
    let save = cmd!("kubectl label pdb {} a=b -o yaml > {}.yaml", "-A", "-A");
    assert_eq!(save, "kubectl --context=-g label pdb -o yaml -- -A a=b > -A.yaml");
    assert_eq!(cmd!("pitstop plan restore --from {}", "-x"), "pitstop --context=-g plan restore --from=-x");
    assert_eq!(cmd!("ssh {} ls -l", "-oProxyCommand=x"), "ssh -- -oProxyCommand=x ls -l");
}

#[test]
fn context_is_added_only_if_it_is_not_current() {
    let _blue = target("blue").enter();
    assert_eq!(cmd!("pitstop uncordon {}", "w"), "pitstop uncordon w");
    {
        let _green = CommandTarget::current().for_context("green").enter();
        assert_eq!(cmd!("pitstop uncordon {}", "w"), "pitstop --context green uncordon w");
    }
    assert_eq!(cmd!("pitstop check"), "pitstop check");
    let _pinned = CommandTarget::current().pinned().enter();
    assert_eq!(cmd!("pitstop check"), "pitstop --context blue check");
}

#[test]
fn every_cluster_command_of_a_line_gets_the_flags() {
    let kubeconfig = Some("/k".to_owned());
    let _target = Arc::new(CommandTarget { kubeconfig, ..CommandTarget::clone(&target("g")) }).enter();

    assert_eq!(
        cmd!("kubectl get nodes; ssh n true && kubectl get pods | grep x"),
        "kubectl --context g get nodes --kubeconfig /k; ssh n true && kubectl --context g get pods --kubeconfig /k | grep x"
    );
    assert_eq!(cmd!("kubectl exec p -- ls {}", "-l"), "kubectl --context g exec p --kubeconfig /k -- ls -l");
    assert_eq!(cmd!("kubectl cnpg status  # why"), "kubectl cnpg --context g status --kubeconfig /k  # why");
    assert_eq!(cmd!("pitstop check --context {}", "new"), "pitstop check --context new --kubeconfig /k");
    assert_eq!(cmd!("pitstop replay {}", "file"), "pitstop replay file");
}

#[test]
fn scope_applies_only_while_its_future_is_polled() {
    let mut future = std::pin::pin!(target("green").scope(async { cmd!("pitstop check") }));
    let polled = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(polled, Poll::Ready("pitstop --context green check".to_owned()));
    assert_eq!(cmd!("pitstop check"), "pitstop check");
}
