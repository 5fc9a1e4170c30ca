//! A service as the next boot will load it. systemd parses its files, and the host expands its variables.

use super::comparison::BootComparison;
use super::component::Component;
use super::files::require;
use super::reading::{Reading, file_name};
use super::units::Unit;
use pitstop_domain::cluster::host::next_boot::Topic;

#[derive(Clone, Copy)]
pub(super) struct UnitFile<'a> {
    pub unit: Unit<'a>,
    host: &'a Reading,
    /// The output of `probe/service.awk`.
    answer: &'a str,
}

impl<'a> UnitFile<'a> {
    pub(super) fn read(host: &'a Reading, unit: Unit<'a>) -> Self {
        Self { unit, host, answer: host.get("service", unit.id()).unwrap_or_default() }
    }

    pub(super) fn all(self, kind: &'static str) -> impl Iterator<Item = &'a str> {
        self.answer.lines().filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(' '))
    }

    /// Returns whether the service has its own `PATH` or `HTTPS_PROXY`.
    pub(super) fn sets(self, variable: &str) -> bool {
        self.all("sets").any(|name| name == variable)
    }

    fn variable_files(self) -> impl Iterator<Item = &'a str> {
        self.all("variables").map(|path| path.trim_start_matches('-'))
    }

    /// Returns the files that determine its command, and the program.
    fn sources(self) -> impl Iterator<Item = &'a str> {
        let program = self.all("argument").take(1).filter(|path| path.starts_with('/'));
        self.all("file").chain(self.variable_files()).chain(program)
    }

    /// Returns the next command line, if it runs `program` directly and all of its variables could be read.
    pub(super) fn command_of(self, program: &str) -> Option<Vec<String>> {
        let is_known = |path: &&str| {
            let lookup = self.host.stat(path);
            !path.contains('*') && (lookup.is_missing() || lookup.found().is_some_and(|it| it.is_readable))
        };
        let unknown_files = self.variable_files().filter(|path| !is_known(path)).count();

        let is_direct = self.all("argument").next().is_some_and(|path| file_name(path) == program);
        (is_direct && unknown_files == 0).then(|| self.all("argument").map(str::to_owned).collect())
    }

    pub(super) fn has_changed_since_start(self) -> bool {
        let running = self.unit.component(self.host);
        self.sources().filter_map(|path| self.host.stat(path).found()).any(|file| !running.has_accepted(file))
    }

    /// Returns whether one of the unit's files, or a script that it runs first, contains `word`.
    pub(super) fn prepares_with(self, word: &str) -> bool {
        let scripts = super::last_boot::LastBoot(self.host).scripts_with(word);
        scripts.iter().any(|it| *it == self.unit.id() || self.all("file").any(|path| path == *it))
    }

    /// Looks for the programs, files and units that the service requires.
    pub(super) fn compare(self, out: &mut BootComparison<'_>, component: &Component) {
        let host = self.host;
        let name = self.unit.name();
        if self.all("rejected").next().is_some() {
            let hint = format!("see why with systemd-analyze verify {}", self.unit.id());
            return out.stop(Topic::Unit, name, "has a unit file that systemd refuses", &hint);
        }
        if self.all("argument").next().is_none() {
            out.skip(&format!("the unit file of {name}"));
        }

        let files: Vec<&str> = self.all("file").collect();
        let conditions = host.matches("^ConditionPathExists=/[^%]*$", &files.join(" "));
        let mut needed = vec![files.first().copied().unwrap_or(self.unit.get("FragmentPath"))];
        needed.extend(self.all("variables"));
        needed.extend(conditions.iter().filter_map(|found| Some(found.text.split_once('=')?.1)));
        for path in needed.into_iter().filter(|path| path.starts_with('/') && !path.contains('*')) {
            if host.stat(path).is_missing() {
                require(out, component, path, host.stat(path));
            }
        }

        for path in self.all("program").chain(self.all("argument").take(1)).filter(|it| it.starts_with('/')) {
            if require(out, component, path, host.stat(path)).is_some_and(|file| !file.is_executable()) {
                let text = format!("is not executable; {name} needs it to start");
                out.stop(Topic::File, path, &text, "restore its mode with chmod +x");
            }
        }

        // A mount or a slice exists without a unit file.
        for required in
            self.all("requires").filter(|it| !matches!(it.rsplit('.').next(), Some("mount" | "slice")))
        {
            if Unit::query(host, required).is_some_and(|unit| unit.is_masked() || unit.has_no_file()) {
                let text = format!("is missing or masked; {name} requires it");
                out.stop(Topic::Unit, required, &text, "restore it, or remove the requirement");
            }
        }

        for path in self.sources() {
            out.note_input(path);
        }
    }
}
