//! Measures the startup time and idle cost of a large simulated cluster.
//!
//! ```text
//! cargo bench -p pitstop-sim --bench start                           # both default sizes
//! cargo bench -p pitstop-sim --bench start -- big:workers=50,pods=500
//! ```

use std::error::Error;
use std::io::Write;
use std::time::Duration;

use pitstop_sim::{Cluster, Pace, Scenario, serve};
use tokio::time::Instant;

const DEFAULT_SCENARIOS: [&str; 2] = ["big:workers=1000,pods=30000", "big:workers=1000,pods=100000"];
/// How long idle CPU usage is measured.
const IDLE: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut out = std::io::stdout();
    let args: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    let scenarios = if args.is_empty() { DEFAULT_SCENARIOS.map(str::to_owned).to_vec() } else { args };
    for name in scenarios {
        let started = Instant::now();
        let cluster = Cluster::start(Scenario::load(&name)?, Pace::new(1.0))?;
        let created = started.elapsed();
        let served = serve(&cluster, &std::env::temp_dir().join("pitstop-sim-start")).await?;
        let ready = started.elapsed();
        tokio::time::sleep(IDLE / 2).await; // what was put off until after the start

        let before = cpu_time()?;
        tokio::time::sleep(IDLE).await;
        let idle = cpu_time()?.saturating_sub(before).as_secs_f64() / IDLE.as_secs_f64() * 100.0;
        writeln!(
            out,
            "{name}: made {created:.1?}, ready {ready:.1?}, idle {idle:.1} % of a core, {} MB",
            resident_megabytes()?
        )?;
        served.shutdown().await;
    }
    Ok(())
}

/// Returns the CPU time that this process has used.
fn cpu_time() -> Result<Duration, Box<dyn Error>> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(Duration::from_millis(ticks * 10))
}

fn resident_megabytes() -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? / 1024)
}
