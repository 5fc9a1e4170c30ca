//! Loads the health checks that the manual documents, so that tests run their exact text.

use pitstop::engine::setup::health_options::HealthCheck;
use std::path::Path;

/// Returns the documented check with this name.
pub fn recipe(name: &str) -> HealthCheck {
    let page = include_str!("../../../docs/guides/health-checks.md");
    let blocks = page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let configs = blocks.map(|text| pitstop::config::parse(text, Path::new("config.toml")).expect(text));
    let mut checks = configs.flat_map(|config| config.health_checks("prod-eu").expect("unique names"));
    checks.find(|check| check.name == name).expect("a recipe")
}
