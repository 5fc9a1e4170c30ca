//! `pitstop demo`: opens the console on a simulated cluster.

use super::sim::{lock_dir, publish_cluster, start_cluster};
use crate::cli::{DemoOptions, GlobalFlags};
use crate::config;
use crate::domain::{Exit, Failure, FailureKind};
use crate::setup::Environment;
use crate::sim::ServedCluster;
use crate::tui::demo::Demo;
use crate::tui::launch::run_console;
use std::fs::File;
use std::path::{Path, PathBuf};

pub(super) async fn execute(global: &GlobalFlags, demo_options: &DemoOptions) -> Result<Exit, Failure> {
    let cluster = DemoCluster::open(demo_options).await?;
    let environment = cluster.environment(global)?;
    let exit = run_console(environment, global, Some(cluster.demo.clone())).await;
    cluster.close().await;
    exit
}

/// A simulated cluster for one demo.
pub struct DemoCluster {
    demo: Demo,
    served: ServedCluster,
    dir: PathBuf,
    // Prevents a second demo from using the directory.
    _lock: File,
}

impl DemoCluster {
    /// Starts the cluster. Its files go to `demo` in the state directory, or to a per-process directory if
    /// that is in use.
    pub async fn open(options: &DemoOptions) -> Result<Self, Failure> {
        let (dir, lock) = lock_demo_dir(&config::state_dir())?;
        let cluster = start_cluster(options)?;
        let served = publish_cluster(&cluster, &dir).await?;
        let demo = Demo::new(cluster.into(), &options.scenario, options.speed);
        Ok(Self { demo, served, dir, _lock: lock })
    }

    /// Returns the environment for connecting to the demo as to any other cluster. Appearance flags still
    /// apply.
    pub fn environment(&self, flags: &GlobalFlags) -> Result<Environment, Failure> {
        let global = GlobalFlags {
            kubeconfig: Some(self.served.kubeconfig.clone()),
            config: Some(self.served.config.clone()),
            read_only: flags.read_only,
            probe: flags.probe.clone(),
            ..GlobalFlags::default()
        };

        let mut environment = Environment { state_dir: self.dir.join("state"), ..Environment::new(&global)? };
        // Protected contexts, probes and components from an explicit configuration apply to the demo too.
        if flags.config.is_some() {
            let config = config::load(flags.config.as_deref())?;
            environment.config.protected = config.protected;
            environment.config.probe = config.probe;
            environment.config.component = config.component;
        }
        Ok(environment)
    }

    /// Stops the cluster. Its files, including any snapshots, are kept.
    pub async fn close(self) {
        self.served.shutdown().await;
    }
}

fn lock_demo_dir(state: &Path) -> Result<(PathBuf, File), Failure> {
    let candidates = [state.join("demo"), state.join(format!("demo-{}", std::process::id()))];
    let mut last_error = None;
    for dir in candidates {
        match lock_dir(&dir) {
            Ok(file) => return Ok((dir, file)),
            Err(failure) => last_error = Some(failure),
        }
    }
    Err(last_error.unwrap_or_else(|| Failure::new(FailureKind::Local, "no usable directory for the demo")))
}
