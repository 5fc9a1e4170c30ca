//! Runs the real engine under random faults in virtual time, and checks its guarantees against the cluster's
//! history.
//!
//! `tests/simulate` explores more seeds. See "The simulation" in CONTRIBUTING.md.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "tests/simulate prints its results")]

mod admission;
mod advice;
mod agreement;
mod aim;
mod answers;
mod autoscaler;
mod availability;
mod banner;
mod beside;
mod case;
mod column;
mod compare;
mod coverage;
mod drains;
mod generate;
mod harness;
mod incidents;
mod last_pods;
mod local_data;
mod meanwhile;
mod nights;
mod outages;
mod owner;
mod refusals;
mod remedies;
mod spares;
mod spreading;
mod surges;
mod twin;
mod updates;

use aim::aim;
use case::Case;
use generate::generate;
use harness::play::{Played, play};
use pitstop::domain::Exit;
use pitstop_testkit::history;
use pitstop_testkit::history::Fact;
use pitstop_testkit::{sized, sweep};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of seeds that `cargo test` plays at the full size, and otherwise.
const DEFAULT_SEEDS: u64 = 150;
const REDUCED_SEEDS: u64 = 16;
/// How many of those seeds it plays twice at the full size.
const REPEATED_SEEDS: u64 = 20;
/// How many cases it plays through both `--yes` and a Job at the full size.
const COMPARED_CASES: usize = 20;
/// On how many clusters it compares the plan with the dialog and the run.
const COMPARED_PLANS: u64 = 30;
/// On how many ordinary clusters it judges each eviction of a drain.
const JUDGED_DRAINS: u64 = 40;
/// On how many clusters it compares the answers of all commands.
const COMPARED_ANSWERS: u64 = 10;
/// On how many clusters it lets a spare leave during a drain.
const JUDGED_SPARES: u64 = 24;
/// On how many clusters it compares the node table with the plans.
const COMPARED_TABLES: u64 = 12;
/// On how many clusters it follows the advice of a refusal.
const FOLLOWED_REFUSALS: u64 = 16;
/// How many updates by other tools it watches.
const WATCHED_UPDATES: u64 = updates::course::Course::ALL.len() as u64;
/// How many months of scheduled Jobs it plays at the full size, besides the fixed ones.
const DEFAULT_MONTHS: u64 = 2;
/// Months that have found bugs: a stale copy showed an uncordon by another user, a reboot was only presumed,
/// three nights passed during one inspection by the watchdog, and a run was blamed for the host pod that an
/// earlier one had reported.
const FIXED_MONTHS: [u64; 4] = [6115, 6387, 12112, 13049];

/// Reads an option of `tests/simulate`.
fn option<T: std::str::FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(format!("PITSTOP_SIMULATE_{name}")).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("invalid {name}: {value}")))
}

fn read_case(path: &Path) -> Case {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn saved_cases(directory: &str) -> BTreeMap<PathBuf, Case> {
    let directory = Path::new("tests/simulation/cases").join(directory);
    let paths = std::fs::read_dir(directory).into_iter().flatten().map(|entry| entry.expect("a file").path());
    paths.map(|path| (path.clone(), read_case(&path))).collect()
}

/// Returns the classes of violation that are known and not fixed. Each has a case in `cases/open`.
fn open_findings() -> BTreeSet<String> {
    saved_cases("open").into_values().map(|case| case.violates.expect("a class")).collect()
}

/// Prints one line per violation, and returns the number of those that are not open findings.
fn print_violations(name: &str, played: &Played) -> usize {
    let open = open_findings();
    for violation in &played.violations {
        let label = if open.contains(&violation.class) { " (open finding)" } else { "" };
        println!(
            "{name}: {}{label} after {}s: {}",
            violation.class,
            violation.at.as_secs(),
            violation.detail
        );
    }
    played.violations.iter().filter(|violation| !open.contains(&violation.class)).count()
}

fn facts(played: &Played) -> Vec<&history::Entry> {
    played.history.iter().filter(|entry| !matches!(entry.fact, Fact::Note(_))).collect()
}

/// Calls `work` for each item, on one thread per core, and returns the results in no particular order.
fn in_parallel<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let take_turns = || {
        std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed))).map(&work).collect::<Vec<T>>()
    };
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(take_turns)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    })
}

/// Plays `case` again, and returns whether its history repeats. Prints the first difference.
fn is_repeatable(name: &str, case: &Case, played: &Played) -> bool {
    let again = play(case);
    let first = facts(played);
    let second = facts(&again);
    if first != second {
        let difference = first.iter().zip(&second).find(|(first, second)| first != second);
        println!("{name}: different histories: {difference:?}");
    }
    first == second
}

/// Returns the cases of a seed, each with its name.
fn cases_of(seed: u64) -> Vec<(String, Case)> {
    let mut cases = Vec::new();
    if option("CHANGES") != Some(true) {
        cases.push((format!("seed {seed}"), generate(seed)));
        cases.extend(
            local_data::with_data(generate(seed)).map(|case| (format!("seed {seed} with data"), case)),
        );
    }
    if seed.is_multiple_of(meanwhile::STRIDE) {
        cases.push((format!("seed {seed} --changes"), meanwhile::generate(seed)));
    }
    if option("AUTOSCALERS") == Some(true) {
        cases.retain(|(_, case)| case.cluster.autoscaler.is_some());
    }
    if option("DATA") == Some(true) {
        cases.retain(|(_, case)| case.cluster.data.is_some());
    }
    if option("SURGES") == Some(true) {
        cases.retain(|(_, case)| case.cluster.surges);
    }
    cases
}

#[test]
fn random_cases_violate_only_open_findings() {
    let is_default = option::<u64>("SEEDS").is_none();
    let first = option("SEED").unwrap_or(0);
    let count = option("SEEDS").unwrap_or(sized(REDUCED_SEEDS, DEFAULT_SEEDS));
    let seeds = (first..first + count).chain(coverage::RARE_SEEDS.into_iter().filter(|_| is_default));
    let cases: Vec<(String, Case)> = match option::<PathBuf>("CASE") {
        Some(path) => vec![(path.display().to_string(), read_case(&path))],
        None => seeds.flat_map(cases_of).collect(),
    };
    if option("PRINT") == Some(true) {
        return cases.iter().for_each(|(name, case)| println!("# {name}\n{}", case.to_toml()));
    }

    let results = in_parallel(&cases, |(name, case)| {
        let case = &aim(case.clone());
        let played = play(case);
        if option("HISTORY") == Some(true) {
            println!("{}\n{}", case.to_toml(), played.transcript());
        }

        let mut problems = print_violations(name, &played);
        if option("SHRINK") == Some(true) {
            for violation in &played.violations {
                println!("# {name}, shrunk\n{}", harness::shrink::shrink(case, &violation.class).to_toml());
            }
        }

        if option("TWICE") == Some(true)
            || is_default && case.seed < sized(REPEATED_SEEDS / 4, REPEATED_SEEDS)
        {
            problems += usize::from(!is_repeatable(name, case, &played));
        }
        (problems, played.reached)
    });

    let mut reached = BTreeMap::<&str, usize>::new();
    for item in results.iter().flat_map(|(_, reached)| reached) {
        *reached.entry(item).or_default() += 1;
    }

    let counters: Vec<String> = reached.iter().map(|(item, count)| format!("{item} {count}")).collect();
    println!("{} cases reached: {}", cases.len(), counters.join(", "));
    let problems: usize = results.iter().map(|(problems, _)| problems).sum();
    assert_eq!(problems, 0, "to reduce a case, run tests/simulate --seed SEED --shrink");

    if is_default && count == DEFAULT_SEEDS {
        let mut missed = coverage::minimums();
        missed.retain(|item, minimum| reached.get(item.as_str()).is_none_or(|count| count < minimum));
        assert!(missed.is_empty(), "too few cases reached {missed:?}; adjust the generator");
    }
}

/// The simulation's part of `tests/run`.
#[test]
fn a_few_seeds_keep_every_guarantee() {
    let seeds: Vec<u64> = (DEFAULT_SEEDS..DEFAULT_SEEDS + 16).collect();
    let problems =
        in_parallel(&seeds, |seed| print_violations(&format!("seed {seed}"), &play(&aim(generate(*seed)))));
    assert_eq!(problems.iter().sum::<usize>(), 0, "run tests/simulate --seed SEED --history");
}

#[test]
fn incidents_are_shown_and_none_is_invented() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(incidents::KINDS)).collect();
    let violations = in_parallel(&seeds, |seed| incidents::play(*seed)).concat();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn assert_banner_follows_the_harm(maintenance: banner::Maintenance) {
    const CASES: u64 = 6;
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(CASES)).collect();
    let violations: Vec<_> =
        in_parallel(&seeds, |seed| banner::play(*seed, maintenance)).into_iter().flatten().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn incidents_are_led_by_what_a_run_has_broken() {
    assert_banner_follows_the_harm(banner::Maintenance::Run);
}

#[test]
fn watched_outages_lead_the_banner() {
    assert_banner_follows_the_harm(banner::Maintenance::Update);
}

#[test]
fn watched_outages_match_the_history() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(WATCHED_UPDATES)).collect();
    let violations =
        in_parallel(&seeds, |seed| updates::play(*seed, option("HISTORY") == Some(true))).concat();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn watched_outages_are_judged_as_in_a_roll() {
    let first = option("SEED").unwrap_or(0);
    let count = option("SEEDS").unwrap_or(updates::judge::Mishap::ALL.len() as u64);
    let seeds: Vec<u64> = (first..first + count).collect();
    let violations: Vec<_> =
        in_parallel(&seeds, |seed| updates::judge::play(*seed)).into_iter().flatten().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn watched_outages_are_not_caused_by_a_guest() {
    let first = option("SEED").unwrap_or(0);
    let count = option("SEEDS").unwrap_or(updates::guest::Mishap::ALL.len() as u64);
    let seeds: Vec<u64> = (first..first + count).collect();
    let violations = in_parallel(&seeds, |seed| updates::guest::play(*seed)).concat();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn node_table_agrees_with_the_plans() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(COMPARED_TABLES)).collect();
    let nodes: Vec<_> = in_parallel(&seeds, |seed| column::play(*seed)).into_iter().flatten().collect();
    for node in &nodes {
        assert!(
            node.row.as_ref().is_none_or(|row| *row == node.plan),
            "{}: {:?}, but {:?}",
            node.name,
            node.row,
            node.plan
        );
    }

    let count = |has: fn(&column::Answer) -> bool| nodes.iter().filter(|node| has(&node.plan)).count();
    let found =
        [count(|it| !it.budgets.is_empty()), count(|it| it.lacks_capacity), count(|it| it.has_downtime)];
    let unknown = nodes.iter().filter(|node| node.row.is_none()).count();
    println!(
        "{} nodes, {unknown} unknown; blocked, without capacity and with downtime: {found:?}",
        nodes.len()
    );
    if seeds.len() as u64 >= COMPARED_TABLES {
        assert!(unknown * 10 <= nodes.len() && !found.contains(&0), "{unknown} unknown, {found:?} found");
    }
}

#[test]
fn plan_dialog_and_run_agree() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(COMPARED_PLANS)).collect();
    let results = in_parallel(&seeds, |seed| agreement::play(*seed));
    let violations: Vec<String> = results.iter().flat_map(|it| it.violations.clone()).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));

    let count = |exit: Exit| results.iter().filter(|it| it.exit == exit).count();
    let owners = results.iter().filter(|it| it.has_owner).count();
    println!("{} plans passed, {} stopped, {owners} had an owner", count(Exit::Done), count(Exit::Findings));
    let least = count(Exit::Done).min(count(Exit::Findings)).min(owners);
    assert!(least >= seeds.len() / 10, "adjust the generator");
}

#[test]
fn drains_keep_their_order_and_brakes() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(JUDGED_DRAINS)).collect();
    let results = in_parallel(&seeds, |seed| drains::play(*seed, option("HISTORY") == Some(true)));
    let violations: Vec<String> = results.iter().flat_map(|it| it.violations.clone()).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));

    let reached: BTreeSet<&str> = results.iter().flat_map(|it| it.reached.clone()).collect();
    assert!(
        (seeds.len() as u64) < JUDGED_DRAINS || reached.len() == 4,
        "only {reached:?}; adjust the generator"
    );
}

#[test]
fn answers_never_contradict_each_other() {
    if let Some(kubeconfig) = std::env::var_os("PITSTOP_TEST_KUBECONFIG") {
        let compared = answers::ask_cluster(kubeconfig.as_ref());
        println!("{} comparisons", compared.reached.len());
        return assert!(compared.disagreements.is_empty(), "{}", compared.disagreements.join("\n"));
    }

    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(COMPARED_ANSWERS)).collect();
    let results = in_parallel(&seeds, |seed| answers::play(*seed));
    let reached: Vec<&str> = results.iter().flat_map(|it| it.reached.clone()).collect();
    let counts = answers::COMPARISONS.map(|name| (reached.iter().filter(|it| **it == name).count(), name));
    println!("{counts:?}");

    let disagreements: Vec<String> = results.iter().flat_map(|it| it.disagreements.clone()).collect();
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n"));
    assert!(counts.iter().all(|(count, _)| *count >= seeds.len() / 4), "adjust the generator");
}

#[test]
fn advice_ends_as_promised() {
    const FOLLOWED_ADVICE: u64 = 12;
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(FOLLOWED_ADVICE)).collect();
    let results = in_parallel(&seeds, |seed| advice::play(*seed));
    let reached: Vec<&str> = results.iter().flat_map(|it| it.reached.clone()).collect();
    let counts = advice::KINDS.map(|name| (reached.iter().filter(|it| **it == name).count(), name));
    println!("{counts:?}");

    let violations: Vec<String> = results.iter().flat_map(|it| it.violations.clone()).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(counts.iter().all(|(count, _)| *count >= seeds.len() / 12), "adjust the generator");
}

#[test]
fn spare_is_seen() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(JUDGED_SPARES)).collect();
    let results = in_parallel(&seeds, |seed| spares::play(*seed, option("HISTORY") == Some(true)));
    let reached: Vec<&str> = results.iter().flat_map(|it| it.reached.clone()).collect();
    let counts = spares::COMPARISONS.map(|name| (reached.iter().filter(|it| **it == name).count(), name));
    for (count, name) in counts {
        println!("{count} {name}");
    }

    let violations: Vec<String> = results.iter().flat_map(|it| it.violations.clone()).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(counts.iter().all(|(count, _)| *count >= seeds.len() / 20), "adjust the generator");
}

#[test]
fn one_refusal_names_everything() {
    let first = option("SEED").unwrap_or(0);
    let seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(FOLLOWED_REFUSALS)).collect();
    let compared: Vec<_> = in_parallel(&seeds, |seed| refusals::play(*seed)).into_iter().flatten().collect();
    let violations: Vec<String> = compared.iter().filter_map(|result| result.clone().err()).collect();
    println!("{} refusals were followed, and {} led to another", compared.len(), violations.len());
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(compared.len() >= seeds.len() / 3, "adjust the generator");
}

#[test]
fn scheduled_jobs_need_no_person() {
    let first = option("SEED").unwrap_or(0);
    let mut seeds: Vec<u64> = (first..first + option("SEEDS").unwrap_or(sized(0, DEFAULT_MONTHS))).collect();
    if option::<u64>("SEEDS").is_none() {
        seeds.extend(FIXED_MONTHS);
    }
    let problems = in_parallel(&seeds, |seed| {
        let played = nights::play(*seed);
        if option("HISTORY") == Some(true) {
            println!("{}", played.transcript());
        }
        print_violations(&format!("seed {seed}"), &played)
    });
    assert_eq!(problems.iter().sum::<usize>(), 0, "run tests/simulate --nights --seed SEED --history");
}

#[test]
fn yes_and_job_have_the_same_result() {
    let cases = (option("SEED").unwrap_or(0)..).filter_map(|seed| compare::comparable(&generate(seed)));
    let cases: Vec<Case> =
        cases.take(option("SEEDS").unwrap_or(sized(COMPARED_CASES / 2, COMPARED_CASES))).collect();
    let results = in_parallel(&cases, |case| {
        compare::compare(case).inspect_err(|difference| println!("{difference}\n{}", case.to_toml()))
    });
    let count = |code: u8| results.iter().filter(|result| **result == Ok(code)).count();
    println!("{} cases compared; --yes exited 0 in {}, and 2 in {}", cases.len(), count(0), count(2));
    assert!(results.iter().all(Result::is_ok), "the front ends differ");
    assert!(
        option::<usize>("SEEDS").is_some() || count(0) > 0 && count(2) > 0,
        "adjust the comparable cases"
    );
}

#[test]
fn fixed_findings_stay_fixed() {
    let cases: Vec<_> = sweep(3, saved_cases("fixed")).collect();
    in_parallel(&cases, |(path, case)| {
        let name = path.display().to_string();
        let played = play(case);
        let has_returned = played.violates(case.violates.as_deref().expect("a class"));
        assert!(print_violations(&name, &played) == 0 && !has_returned, "{name}\n{}", played.transcript());
    });
}

/// The invariants check only the last abort's report against what appears later.
#[test]
fn failed_abort_reports_a_delayed_cordon_despite_a_failed_read() {
    let played = play(&read_case(Path::new("tests/simulation/cases/abort-cannot-read.toml")));
    let report = played.history.iter().find_map(|entry| match &entry.fact {
        Fact::Reported { process: 1, report } => Some(report),
        _ => None,
    });
    assert!(report.is_some_and(|report| report.cordons.contains("worker-2")), "{}", played.transcript());
}

#[test]
fn open_findings_still_fail() {
    for (path, case) in saved_cases("open") {
        let class = case.violates.as_deref().expect("a class");
        assert!(
            play(&case).violates(class),
            "{} no longer violates {class}; if it is fixed, move it to cases/fixed",
            path.display()
        );
    }
}

#[test]
fn generated_cases_are_valid_and_survive_toml() {
    for case in (0..300).map(generate) {
        assert_eq!(toml::from_str::<Case>(&case.to_toml()).expect("a case"), case);
        if case.seed < 40 {
            harness::front_end::parse(&case.processes[0].command);
        }
    }
}

#[test]
fn shrinking_keeps_only_what_the_failure_needs() {
    let faults = |case: &Case| {
        case.processes.iter().flat_map(|it| it.faults.clone()).map(|it| it.fault).collect::<Vec<_>>()
    };
    let is_killed = |case: &Case| case.processes[0].faults.iter().any(|it| it.fault == case::Fault::Kill);
    let large =
        (0..1000).map(generate).find(|case| is_killed(case) && faults(case).len() > 3).expect("a case");
    let small = harness::shrink::reduce(large, is_killed);
    assert_eq!((small.processes.len(), faults(&small)), (1, vec![case::Fault::Kill]));
}
