//! A service as its files on disk define it. systemd reports what it has loaded, which may be older.
//!
//! Sources: systemd.unit(5), systemd.service(5), systemd.exec(5).

use super::comparison::Comparison;
use super::component::Component;
use super::files::{note_change, require};
use super::reading::{Reading, settings};
use super::units::Unit;
use pitstop_domain::base::shell;
use pitstop_domain::cluster::next_boot::Topic;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct UnitFile {
    /// The unit's own file, followed by its drop-ins.
    paths: Vec<String>,
    /// The values of each key, since the last empty one.
    values: BTreeMap<String, Vec<String>>,
    pub variables: BTreeMap<String, String>,
    /// Whether every file could be read, and none is generated at boot.
    is_complete: bool,
}

impl UnitFile {
    pub(super) fn read(host: &Reading, unit: Unit<'_>) -> Self {
        let local = format!("/etc/systemd/system/{}", unit.id());
        let vendor = format!("/usr/lib/systemd/system/{}", unit.id());
        let main = [&local, &vendor].into_iter().find(|path| host.read(path).found().is_some());
        let loaded = unit.get("FragmentPath");
        let is_elsewhere = loaded.starts_with("/usr/local/") && main != Some(&local);
        let mut paths = vec![main.filter(|_| !is_elsewhere).map_or(loaded, String::as_str).to_owned()];

        // Drop-ins can also come from other directories, such as that for all services.
        let usual = [format!("{vendor}.d"), format!("{local}.d")];
        let loaded_from =
            unit.get("DropInPaths").split(' ').filter_map(|path| Some(path.rsplit_once('/')?.0));
        let directories: Vec<&str> = loaded_from.chain(usual.iter().map(String::as_str)).collect();
        paths.extend(host.drop_ins(&directories));
        paths.retain(|path| !path.is_empty());

        let mut file =
            Self { is_complete: directories.iter().all(|it| host.list(it).is_some()), ..Self::default() };
        for path in &paths {
            let text = host.read(path).text();
            file.is_complete &= text.is_some();
            file.add_settings(text.unwrap_or_default());
        }
        file.paths = paths;
        file.read_variables(host);
        file
    }

    fn add_settings(&mut self, text: &str) {
        for (key, value) in assignments(text) {
            let values = self.values.entry(key).or_default();
            if value.is_empty() { values.clear() } else { values.push(value) }
        }
    }

    fn read_variables(&mut self, host: &Reading) {
        let mut variables = BTreeMap::new();
        for word in self.all("Environment").flat_map(|line| shell::split(line).unwrap_or_default()) {
            variables.extend(word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
        }

        let mut is_complete = true;
        for path in self.all("EnvironmentFile") {
            let lookup = host.read(path.trim_start_matches('-'));
            is_complete &= is_literal(path) && (lookup.is_missing() || lookup.text().is_some());
            for (name, value) in assignments(lookup.text().unwrap_or_default()) {
                let unquoted =
                    ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
                variables.insert(name, unquoted.map_or_else(|| value.clone(), |it| it.replace("\\\"", "\"")));
            }
        }
        self.variables = variables;
        self.is_complete &= is_complete;
    }

    pub(super) fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        self.values.get(key).into_iter().flatten().map(String::as_str)
    }

    pub(super) fn has_proxy(&self) -> bool {
        self.variables.keys().any(|name| name.eq_ignore_ascii_case("https_proxy"))
    }

    /// Returns the command line of the next start, if it is certain.
    pub(super) fn command(&self) -> Option<Vec<String>> {
        let line = self.all("ExecStart").last().filter(|line| self.is_complete && is_literal(line))?;
        let mut argv = Vec::new();
        for mut word in shell::split(line).ok()? {
            if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
                argv.extend(shell::split(self.variables.get(name).map_or("", String::as_str)).ok()?);
                continue;
            }
            for (name, value) in &self.variables {
                word = word.replace(&format!("${{{name}}}"), value);
            }
            argv.push(word);
        }

        let has_specifier = self.all("Environment").any(|line| !is_literal(line));
        (!has_specifier && argv.iter().all(|word| !word.contains('$'))).then_some(argv)
    }

    /// Compares the unit's own files, and looks for the programs, files and units that it requires.
    pub(super) fn compare(&self, out: &mut Comparison<'_>, component: &Component) {
        let host = out.host;
        let name = &component.name;
        if let Some(main) = self.paths.first() {
            require(out, component, main, host.read(main));
        }
        for path in self.all("EnvironmentFile").chain(self.all("ConditionPathExists")) {
            if path.starts_with('/') && is_literal(path) && host.stat(path).is_missing() {
                require(out, component, path, host.stat(path));
            }
        }

        let programs =
            self.all("ExecStartPre").chain(self.all("ExecStart")).filter_map(|line| line.split(' ').next());
        for path in programs.filter(|path| path.starts_with('/') && is_literal(path)) {
            if require(out, component, path, host.stat(path)).is_some_and(|file| !file.is_executable()) {
                out.stop(
                    Topic::File,
                    path,
                    &format!("is not executable; {name} needs it to start"),
                    "restore its mode with chmod +x",
                );
            }
        }

        if self.is_complete && self.all("ExecStart").count() > 1 && self.all("Type").last() != Some("oneshot")
        {
            out.stop(
                Topic::Unit,
                name,
                "has two ExecStart lines, so systemd will refuse it",
                "put an empty ExecStart= before the new one",
            );
        }

        for required in self.all("Requires").flat_map(str::split_whitespace).filter(|it| is_literal(it)) {
            if Unit::query(host, required)
                .is_some_and(|unit| matches!(unit.get("LoadState"), "not-found" | "masked"))
            {
                out.stop(
                    Topic::Unit,
                    required,
                    &format!("is missing or masked; {name} requires it"),
                    "restore it, or remove the requirement",
                );
            }
        }

        let variable_files = self.all("EnvironmentFile").map(|path| path.trim_start_matches('-'));
        for path in self.paths.iter().map(String::as_str).chain(variable_files) {
            if let Some(file) = host.read(path).found() {
                note_change(out, component, path, file);
            }
        }
    }
}

/// Returns whether systemd uses the text as it is.
fn is_literal(text: &str) -> bool {
    !text.contains(['%', '*'])
}

/// Returns the `NAME=VALUE` lines of a file, with their continuation lines.
fn assignments(text: &str) -> Vec<(String, String)> {
    let joined = settings(text).collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let pairs = joined.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())).collect()
}
