//! Runs the `console` blocks of the README and `docs/`, each against a fresh simulated cluster.
//!
//! A comment `<!-- scenario: NAME -->` above a block selects the scenario, which is `default` otherwise.
//! Lines that start with `$ ` are shell commands, and the lines after each are its stdout and stderr.

use crate::markdown::{Block, blocks};
use crate::{assert_no_problems, files, is_updating, output, read, root};
use pitstop_testkit::served::ServedCluster;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

fn pages() -> Vec<PathBuf> {
    [vec![PathBuf::from("README.md")], files("docs", &["md"])].concat()
}

/// Runs a command and returns its exit code and output. `echo $?` prints `last_code`.
fn run(served: &ServedCluster, command: &str, last_code: i32) -> (i32, String) {
    let bin = Path::new(env!("CARGO_BIN_EXE_pitstop")).parent().unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", format!("{}:/usr/bin:/bin", bin.display()));
    shell.env("HOME", served.home()).env("USER", "ann").env("LANG", "C.UTF-8");
    // Unlike flags, these variables are not repeated in the commands that pitstop prints.
    shell.env("KUBECONFIG", served.sim_dir().join("kubeconfig"));
    shell.env("PITSTOP_CONFIG", served.sim_dir().join("config.toml"));
    shell.args(["-c", &format!("exec 2>&1; (exit {last_code}); {command}")]);

    let result = shell.current_dir(served.home()).stdin(Stdio::null()).output().expect("sh runs");
    let text = String::from_utf8_lossy(&result.stdout).replace(served.home().to_str().unwrap(), "~");
    let text = text.replace(bin.to_str().unwrap(), "/usr/local/bin");
    let identity = pitstop::config::holder_identity();
    let host = identity.rsplit('@').next().unwrap();
    (result.status.code().unwrap_or(1), text.replace(&format!("ann@{host}"), "ann@laptop"))
}

/// Runs a block. Returns its lines with the real output wherever the page's does not match.
fn run_block(page: &[&str], block: &Block<'_>) -> Vec<String> {
    let comment = page[..block.lines.start - 1].iter().rev().find(|line| !line.trim().is_empty());
    let scenario = comment.and_then(|line| line.trim().strip_prefix("<!-- scenario: ")?.strip_suffix(" -->"));
    let served = ServedCluster::start(scenario.unwrap_or("default"));
    let lines = page[block.lines.clone()].iter().map(|line| line.strip_prefix(block.indent).unwrap_or(line));
    let lines: Vec<&str> = lines.collect();

    let mut result = Vec::new();
    let mut code = 0;
    for example in lines.chunk_by(|_, next| !next.starts_with("$ ")) {
        let continued = example.iter().take_while(|line| line.ends_with('\\')).count();
        let (command, expected) = example.split_at(continued + 1);
        let script = command.join("\n");
        let actual;
        (code, actual) =
            run(&served, script.strip_prefix("$ ").expect("a block starts with a command"), code);
        // A lone `...` would match anything, so it is a placeholder to fill in.
        let is_current = expected != ["..."] && output::matches(expected, &actual);
        let shown = if is_current { expected.to_vec() } else { actual.lines().map(str::trim_end).collect() };
        let indent =
            |line: &&str| if line.is_empty() { String::new() } else { format!("{}{line}", block.indent) };
        result.extend(command.iter().chain(&shown).map(indent));
    }
    result
}

/// Runs the examples of a page, and reports or rewrites those that are out of date.
fn check_page(path: &Path) -> Vec<String> {
    let text = read(path);
    let page: Vec<&str> = text.lines().collect();
    let mut updated: Vec<String> = page.iter().map(ToString::to_string).collect();
    let mut problems = Vec::new();
    for block in blocks(&text).iter().rev().filter(|block| block.language == "console") {
        let actual = run_block(&page, block);
        if actual != page[block.lines.clone()] {
            let name = path.display();
            let line = block.lines.start;
            let actual = actual.join("\n");
            problems
                .push(format!("{name}:{line}: stale example (UPDATE_DOCS=1 rewrites it); got\n{actual}\n"));
        }
        updated.splice(block.lines.clone(), actual);
    }

    if is_updating() && !problems.is_empty() {
        std::fs::write(root().join(path), updated.join("\n") + "\n").unwrap();
        problems.clear();
    }
    problems
}

#[test]
fn examples_match_the_real_output() {
    let mut pages = pages();
    pages.retain(|page| blocks(&read(page)).iter().any(|block| block.language == "console"));
    assert!(!pages.is_empty(), "no examples were found");
    // Simulated clusters run in real time, so too many at once would cause timeouts.
    let queue = std::sync::Mutex::new(pages.iter());
    let next = || queue.lock().unwrap().next();
    let work = || std::iter::from_fn(next).flat_map(|page| check_page(page)).collect::<Vec<_>>();
    let problems =
        std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(work)).map(|it| it.join().unwrap()));
    assert_no_problems(&problems.concat());
}

#[test]
fn output_appears_only_in_tested_blocks() {
    let is_transcript =
        |line: &&str| ["$ ", "✓ ", "✗ ", "result: ", "ok: "].iter().any(|it| line.starts_with(it));
    let mut problems = Vec::new();
    for path in pages() {
        let text = read(&path);
        // A Markdown block shows how to write an example.
        for block in blocks(&text).iter().filter(|block| !["console", "markdown"].contains(&block.language)) {
            let mut lines = text.lines().take(block.lines.end).skip(block.lines.start).map(str::trim_start);
            problems.extend(lines.find(is_transcript).map(|line| {
                format!(
                    "{}:{}: use a console block, so that it is tested: {line}",
                    path.display(),
                    block.lines.start
                )
            }));
        }
    }
    assert_no_problems(&problems);
}
