//! What the console and the ticket summary say about applications and components.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::console::status::outcome::summarize_run;
use pitstop::domain::{Kind, Request};
use pitstop::engine::journal;
use pitstop::engine::report::RunReport;
use pitstop::sim::Action;
use pitstop_testkit::console::{ConsoleDriver, with_console, with_console_sized};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::user::User;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CLUSTER: &str =
    "size = { control_planes = 1, workers = 3 }\n[[workload]]\nnamespace = 'shop'\nname = 'app'\n";

async fn expect(console: &mut ConsoleDriver, text: &str) {
    let shown = timeout(Duration::from_mins(8), console.wait_for(text)).await;
    assert!(shown.is_ok(), "{text:?} is not shown:\n{}", console.wait_for("").await);
}

#[test]
fn finished_drain_is_not_blamed_for_what_happens_later() {
    let model = with_console(&format!("{CLUSTER}kind = 'Deployment'\nreplicas = 8"), async |console, env| {
        console.wait_for("worker-3").await;
        console.type_line(":drain worker-1").await;
        sleep(Duration::from_secs(5)).await;
        console.type_text("y").await;
        expect(console, "pods rescheduled").await;

        env.sim.act(Action::Scale { namespace: "shop".into(), name: "app".into(), replicas: 6 }).await;
        env.sim.act(Action::Crash { namespace: "shop".into(), name: "app*".into() }).await;
        sleep(Duration::from_secs(15)).await;
        console.hang_up();
    });

    assert_eq!(summarize_run(&model, &model.runs[0]).problems, Vec::<String>::new());
}

#[test]
fn stranded_volume_is_predicted_shown_and_explained() {
    let scenario = format!(
        "{CLUSTER}kind = 'StatefulSet'\nclaim = true\nlocal = true\nreplicas = 2\nspread = true\n\
         [[actor]]\nkind = 'kops'\nnodes = ['worker-1', 'worker-2', 'worker-3']\nversion = 'v1.34.3'\nlaunch = '5s'"
    );
    let model = with_console_sized((80, 24), &scenario, async |console, _| {
        console.wait_for("rolling").await;
        console.type_text("6").await;
        expect(console, "will lose its volume").await;
        expect(console, "its volume was on worker-").await;
        expect(console, "ended with failures").await;

        console.press(KeyCode::Enter, KeyModifiers::NONE).await;
        expect(console, "Unschedulable").await;
        console.hang_up();
    });

    assert!(!model.watch.update.has_succeeded());
}

#[tokio::test(start_paused = true)]
async fn summary_leads_with_the_component_that_broke() {
    let env = TestEnv::new("bad-reboot");
    let summary = || {
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        serde_json::to_value(RunReport::new(&record).summary).expect("JSON")
    };
    let while_broken = async {
        while env.reboots("cp-1") == 0 {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(50)).await;
        let earlier = summary();
        sleep(Duration::from_secs(5)).await;
        (earlier, summary())
    };
    let request = Request::new(Kind::Reboot, vec!["cp-1".into()]);
    let run = User::new(&env.backends).begin(&request).await;
    let (_, (earlier, later)) = tokio::join!(run.finish(), while_broken);

    assert_ne!(earlier["problems"], later["problems"], "the durations grow");
    for summary in [later, summary()] {
        assert!(summary["problems"][0].to_string().contains("etcd fails to start"), "{summary}");
        assert!(summary["snapshots"][0].is_string(), "{summary}");
    }
}
