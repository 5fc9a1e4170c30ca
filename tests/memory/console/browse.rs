//! End-to-end tests of the console's read-only views: usage, descriptions, YAML, checks and run reports.

use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt;
use pitstop::commands::check;
use pitstop::domain::Verdict;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::PODS;
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console::{self, ConsoleDriver, with_console, with_console_sized};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::sync::Arc;

async fn escape(driver: &ConsoleDriver) {
    driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
}

#[test]
fn first_screen_shows_usage_and_falls_back_to_requests_quietly() {
    let model = with_console_sized((100, 24), "default", async |driver, env| {
        for fault in [Effect::Fail(503), Effect::Forbid] {
            let screen = driver.wait_for("CPU USE  MEM USE").await;
            assert!(
                screen.lines().any(|line| line.contains("cp-1") && line.matches('%').count() == 2),
                "{screen}"
            );
            let metrics =
                RequestFilter { path: Some("/apis/metrics.k8s.io/*".into()), ..RequestFilter::default() };
            env.sim.faults().add(Rule::always(metrics, fault));
            let screen = driver.wait_for("CPU REQ  MEM REQ").await;
            assert!(screen.contains("api ●"), "{screen}");
            env.sim.faults().clear();
        }

        driver.wait_for("CPU USE").await;
        driver.type_text("q").await;
    });
    assert!(model.log.iter().all(|(_, line)| !line.text.contains("metrics")));
}

#[test]
fn description_explains_missing_metrics_api() {
    with_console_sized((100, 24), "[cluster]\nmetrics = false\n", async |driver, _| {
        driver.wait_for("CPU REQ  MEM REQ").await;
        driver.type_text("d").await;
        driver.wait_for("the metrics API is not").await;
        driver.type_text("qq").await;
    });
}

#[test]
fn viewer_role_can_read_usage_descriptions_and_yaml() {
    console::block_on_paused(async {
        let env = TestEnv::with_user("default", Some("viewer"));
        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        console::run_console(connect, env.dir.path(), async |driver| {
            driver.wait_for("CPU USE").await;
            driver.wait_for("shop/cart").await;
            for (keys, condition, kind) in [
                ("1d", "KubeletReady", "kind: Node"),
                ("3d", "DisruptionAllowed", "kind: PodDisruptionBudget"),
            ] {
                driver.type_text(keys).await;
                let screen = driver.wait_for(condition).await;
                assert!(screen.contains("events") && !screen.contains("forbidden"), "{screen}");
                driver.type_text("y").await;
                driver.wait_for(kind).await;
                escape(driver).await;
            }
            driver.type_text("q").await;
        })
        .await;
    });
}

#[test]
fn pod_description_and_yaml_hide_secrets() {
    with_console("default", async |driver, env| {
        let pod = env.sim.store().list(&PODS, Some("shop"))[0].clone();
        let name = pod["metadata"]["name"].as_str().expect("a name");
        let modified = env.sim.store().modify(&PODS, "shop", name, |pod| {
            pod["spec"]["containers"][0]["env"] = json!([{"name": "STORE_DSN", "value": "hunter2"}]);
            pod["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
                json!("hunter2");
        });
        modified.expect("the pod");

        driver.wait_for("CPU USE").await;
        driver.wait_for("shop/cart").await;
        driver.type_line(":pods shop").await;
        driver.type_line(&format!("/{name}")).await;
        driver.type_text("d").await;
        driver.wait_for("PodScheduled").await;
        driver.type_text("cy").await;
        driver.wait_for("kind: Pod").await;
        driver.type_line("/STORE_DSN").await;
        driver.wait_for("1 of 1").await;
        driver.type_text("c").await;
        driver.wait_for("Copied").await;

        let copied = driver.copied.lock().expect("the clipboard").clone();
        assert_eq!(copied.len(), 2);
        assert!(
            copied.iter().all(|text| text.contains("[removed]") && !text.contains("hunter2")),
            "{copied:?}"
        );
        driver.hang_up();
    });
}

#[test]
fn check_page_agrees_with_check_command() {
    with_console("ailing", async |driver, env| {
        driver.wait_for("IF DRAINED").await;
        driver.type_line(":check").await;
        driver.wait_for("Checks: ").await;
        driver.type_text("c").await;
        driver.wait_for("Copied").await;

        let page = driver.copied.lock().expect("the clipboard").concat();
        let (_, gates) = check::evaluate(&env.backends, false, None).await.expect("results");
        let (failed, rest) = page.split_once("\nPassed\n").expect("passed checks");
        assert!(failed.contains("✗ static-pods") && failed.contains("Fix: "), "{page}");

        for gate in gates {
            let is_listed = match gate.verdict {
                Verdict::Failed => failed.contains(&format!("✗ {} ", gate.name)),
                Verdict::Passed => rest.contains(&format!("● {} ", gate.name)),
                _ => page.contains(gate.name.as_str()),
            };
            assert!(is_listed, "{gate:?} in\n{page}");
        }
        driver.hang_up();
    });
}

#[test]
fn run_history_opens_selected_report() {
    with_console("default", async |driver, _| {
        driver.wait_for("CPU USE").await;
        driver.type_line(":runs").await;
        driver.wait_for("No runs have been started").await;
        escape(driver).await;

        for node in ["worker-1", "worker-2"] {
            driver.type_line(&format!(":cordon {node}")).await;
            driver.wait_for_dialog("Esc").await;
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            driver.type_text("y").await;
            tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        }

        driver.type_line(":runs").await;
        driver.wait_for("DURATION").await;
        driver.type_line("j").await;
        let report = driver.wait_for("Steps").await;
        assert!(report.contains("Report of run cordon-worker-1") && !report.contains("| --- |"), "{report}");

        escape(driver).await;
        driver.wait_for("DURATION").await;
        driver.hang_up();
    });
}
