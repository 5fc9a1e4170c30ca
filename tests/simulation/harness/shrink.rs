//! Reduces a failing case to one in which every remaining part is needed.

use crate::case::{Case, Cluster, Distribution, FrontEnd};
use crate::harness::play::play;

/// Returns the smallest variant of `case` that still has a violation of `class`.
pub fn shrink(case: &Case, class: &str) -> Case {
    let mut smallest = reduce(case.clone(), |candidate| play(candidate).violates(class));
    smallest.violates = Some(class.to_owned());
    smallest
}

/// Applies one simplification after another, and keeps those after which the case still `fails`.
pub fn reduce(mut case: Case, fails: impl Fn(&Case) -> bool) -> Case {
    let mut position = 0;
    while let Some(candidate) = simplifications(&case).into_iter().nth(position) {
        if fails(&candidate) {
            case = candidate;
        } else {
            position += 1;
        }
    }
    case
}

/// Returns the cases that lack one part of `case`, the largest reductions first.
fn simplifications(case: &Case) -> Vec<Case> {
    let mut all = Vec::new();
    let mut add = |simplify: &dyn Fn(&mut Case)| {
        let mut candidate = case.clone();
        simplify(&mut candidate);
        if candidate != *case {
            all.push(candidate);
        }
    };

    for index in (1..case.processes.len()).rev() {
        add(&|case| drop(case.processes.remove(index)));
    }
    for (index, process) in case.processes.iter().enumerate() {
        for fault in 0..process.faults.len() {
            add(&|case| _ = case.processes[index].faults.remove(fault));
        }
    }

    let options: [fn(&mut Cluster); 17] = [
        |cluster| cluster.left_volume = None,
        |cluster| cluster.data = None,
        |cluster| cluster.bad_update = None,
        |cluster| cluster.surges = false,
        |cluster| cluster.autoscaler = None,
        |cluster| cluster.owner = None,
        |cluster| cluster.isolates_pods = false,
        |cluster| cluster.is_busy = false,
        |cluster| cluster.has_twin = false,
        |cluster| cluster.distribution = Distribution::Kubeadm,
        |cluster| cluster.shutdown_seconds = 0,
        |cluster| cluster.slow_boot_seconds = 0,
        |cluster| cluster.patch_seconds = 0,
        |cluster| cluster.host_pods = false,
        |cluster| cluster.load_balancer = false,
        |cluster| cluster.hooks = false,
        |cluster| cluster.mess = None,
    ];

    for option in options {
        add(&|case| option(&mut case.cluster));
    }

    let needed = if case.processes.iter().any(|process| process.command.contains("cp-")) { 3 } else { 1 };
    if !case
        .processes
        .iter()
        .any(|process| process.command.contains("cp-4") || process.command.contains("cp-5"))
    {
        add(&|case| case.cluster.control_planes = case.cluster.control_planes.min(needed));
    }

    add(&|case| case.processes.iter_mut().for_each(|process| process.front_end = FrontEnd::Yes));
    add(&|case| case.resumes = false);
    all
}
