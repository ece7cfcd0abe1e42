//! Applies a configuration file and the environment to options, section by section.

use std::{ffi::OsString, path::Path};

use zms_core::metadata::{input, property::nearest};

use super::{
    error::{ConfigError, ConfigFault},
    file::{self, FileSetting},
    key::Key,
    user_file,
};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most unknown settings that an error lists. Each is compared with all known names.
const MAX_UNKNOWN: usize = 100;
/// The line number of a setting that comes from code.
const IN_CODE: usize = 0;
/// The short name of `zookeeper` in variables, and the sections that a user may expect to have variables.
const OTHER_VARIABLE_SECTIONS: [&str; 2] = ["zk", "group"];

/// The settings from a file and the environment. Each component consumes its sections, and what remains is unknown.
pub(crate) struct ConfigSource<'a> {
    file: Option<String>,
    entries: Vec<FileSetting>,
    has_code: bool,
    variable: &'a dyn Fn(&str) -> Option<OsString>,
    /// The sections and names that components have declared.
    known: Vec<(String, &'static str)>,
    /// The environment variables that were looked up.
    variables: Vec<String>,
    faults: Vec<ConfigFault>,
}

impl<'a> ConfigSource<'a> {
    /// Creates a source with only the environment.
    pub(crate) fn new(variable: &'a dyn Fn(&str) -> Option<OsString>) -> Self {
        Self {
            file: None,
            entries: Vec::new(),
            has_code: false,
            variable,
            known: Vec::new(),
            variables: Vec::new(),
            faults: Vec::new(),
        }
    }

    /// Reads a file, which the environment overrides. Blocks.
    pub(crate) fn read(path: &Path, variable: &'a dyn Fn(&str) -> Option<OsString>) -> Self {
        let mut source = Self::new(variable);
        let file = path.display().to_string();
        match user_file::read_text(path, MAX_FILE_BYTES) {
            Err(error) => {
                let reason = error.to_string();
                source.faults.push(ConfigFault::Unreadable { file: file.clone(), reason });
            }
            Ok(text) => match file::entries(&text) {
                Ok(entries) => source.entries = entries,
                Err((line, reason)) => {
                    source.faults.push(ConfigFault::Syntax { place: format!("{file}:{line}"), reason });
                }
            },
        }
        source.file = Some(file);
        source
    }

    /// Adds settings from code, which override the file and the environment. A name has dots between its
    /// sections, and is relative to `section`.
    pub(crate) fn with_settings(mut self, section: &[&str], settings: &[(String, String)]) -> Self {
        self.has_code = !settings.is_empty();
        self.entries.extend(settings.iter().map(|(name, value)| {
            let path = section.iter().copied().chain(name.split('.')).map(str::to_owned).collect();
            FileSetting { path, value: value.clone(), line: IN_CODE }
        }));
        self
    }

    /// Applies a section to `target`: first from the file, then from the environment, then from code.
    pub(crate) fn fill<T: Clone>(&mut self, section: &[&str], keys: &[Key<T>], target: &mut T) {
        let in_code: Vec<_> = self.entries.extract_if(.., |entry| entry.line == IN_CODE).collect();
        self.fill_from_file(section, keys, target);
        for key in keys {
            let variable = key.variable(section);
            let value = (self.variable)(&variable).unwrap_or_default();
            self.variables.push(variable.clone());
            match value.to_str() {
                Some(value) if value.trim().is_empty() => {}
                // Environment files with CRLF, and secrets made with `echo`, leave a line ending behind.
                Some(value) => {
                    self.apply(key, section, target, variable, value.trim_end_matches(['\r', '\n']));
                }
                None => self.faults.push(ConfigFault::Value {
                    place: variable,
                    key: dotted(section, key.name),
                    value: "…".to_owned(),
                    expected: "valid UTF-8".to_owned(),
                }),
            }
        }
        self.entries.extend(in_code);
        self.apply_entries(section, keys, target);
    }

    /// Applies a section without the environment. Used for sections that the user names.
    pub(crate) fn fill_from_file<T: Clone>(&mut self, section: &[&str], keys: &[Key<T>], target: &mut T) {
        self.known.extend(keys.iter().map(|key| (section.join("."), key.name)));
        self.apply_entries(section, keys, target);
    }

    fn apply_entries<T: Clone>(&mut self, section: &[&str], keys: &[Key<T>], target: &mut T) {
        let is_known = |entry: &FileSetting| {
            let (name, within) = entry.path.split_last()?;
            keys.iter().find(|key| key.name == name && within == section)
        };
        let taken: Vec<_> = self.entries.extract_if(.., |entry| is_known(entry).is_some()).collect();
        for entry in taken {
            if let Some(key) = is_known(&entry) {
                self.apply(key, section, target, self.place(entry.line), &entry.value);
            }
        }
    }

    /// Returns the Kafka client properties of a section. A property for which `missing_feature` names a feature becomes
    /// an error instead.
    pub(crate) fn properties(
        &mut self,
        section: &[&str],
        missing_feature: impl Fn(&str, &str) -> Option<&'static str>,
    ) -> Vec<(String, String)> {
        self.known.push((section.join("."), "properties"));
        let section: Vec<&str> = section.iter().copied().chain(["properties"]).collect();
        let is_property = |entry: &mut FileSetting| {
            entry.path.len() > section.len() && entry.path[..section.len()] == section
        };
        let taken: Vec<_> = self.entries.extract_if(.., is_property).collect();
        let mut properties = Vec::new();
        for entry in taken {
            // TOML splits an unquoted dotted name into nested tables.
            let name = entry.path[section.len()..].join(".");
            let value = input::property_value(&name, &entry.value).to_owned();
            match missing_feature(&name, &value) {
                Some(feature) => self.faults.push(ConfigFault::Feature {
                    place: self.place(entry.line),
                    key: entry.path.join("."),
                    feature,
                }),
                None => properties.push((name, value)),
            }
        }
        properties
    }

    /// Returns the names of the subsections of `section`.
    pub(crate) fn sections(&self, section: &str) -> Vec<String> {
        let within = self.entries.iter().filter(|entry| entry.path.len() > 2 && entry.path[0] == section);
        let mut names: Vec<String> = within.map(|entry| entry.path[1].clone()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Records that the settings of a section are invalid as a whole.
    pub(crate) fn reject_section(&mut self, section: &[&str], reason: String) {
        let other = if self.has_code { "options" } else { "environment" };
        let place = self.file.clone().unwrap_or_else(|| other.to_owned());
        self.faults.push(ConfigFault::Unfit { place, section: section.join("."), reason });
    }

    /// Returns each unknown variable in `names` that is in a known section or resembles a known variable, with the
    /// one that it resembles. Other unknown variables may belong to other programs.
    pub(crate) fn unknown_variables(
        &self,
        names: impl Iterator<Item = String>,
    ) -> Vec<(String, Option<&str>)> {
        let sections = self.known.iter().map(|(section, _)| section.as_str()).chain(OTHER_VARIABLE_SECTIONS);
        let prefixes: Vec<_> = sections.map(|section| format!("ZMS_{}_", section.to_uppercase())).collect();
        let unknown = names.filter(|name| name.starts_with("ZMS_") && !self.variables.contains(name));
        unknown
            .filter_map(|name| {
                // A name with a further word, such as ZMS_KAFKA_A, is no misspelling.
                let is_stem =
                    |known: &&str| name.strip_prefix(*known).is_some_and(|rest| rest.starts_with('_'));
                let near =
                    nearest(self.variables.iter().map(String::as_str).filter(|it| !is_stem(it)), &name);
                let is_in_section = prefixes.iter().any(|prefix| name.starts_with(prefix));
                (near.is_some() || is_in_section).then_some((name, near))
            })
            .collect()
    }

    /// Returns all errors, including one for each key that no component consumed.
    pub(crate) fn finish(mut self) -> Result<(), ConfigError> {
        let unknown: Vec<ConfigFault> =
            self.entries.iter().take(MAX_UNKNOWN).map(|entry| self.unknown(entry)).collect();
        self.faults.extend(unknown);
        self.faults.iter_mut().for_each(ConfigFault::make_printable);
        if self.faults.is_empty() { Ok(()) } else { Err(ConfigError { faults: self.faults }) }
    }

    fn apply<T: Clone>(
        &mut self,
        key: &Key<T>,
        section: &[&str],
        target: &mut T,
        place: String,
        value: &str,
    ) {
        if let Some(feature) = key.feature.filter(|feature| !feature.is_built) {
            let key = dotted(section, key.name);
            self.faults.push(ConfigFault::Feature { place, key, feature: feature.name });
            return;
        }
        if let Err(expected) = key.apply(target, value) {
            let value = if key.is_secret { "…".to_owned() } else { value.to_owned() };
            self.faults.push(ConfigFault::Value { place, key: dotted(section, key.name), value, expected });
        }
    }

    fn place(&self, line: usize) -> String {
        if line == IN_CODE {
            return "options".to_owned();
        }
        format!("{}:{line}", self.file.as_deref().unwrap_or_default())
    }

    fn unknown(&self, entry: &FileSetting) -> ConfigFault {
        let key = entry.path.join(".");
        let is_of_other_group = |section: &str| section.starts_with("group.") && !key.starts_with(section);
        let candidates = self.known.iter().filter(|(section, _)| !is_of_other_group(section));
        let names = candidates.map(|(section, name)| dotted(&[section.as_str()], name));
        let names: Vec<String> = names.collect();
        let (name, section) = entry
            .path
            .split_last()
            .map_or(("", String::new()), |(name, section)| (name.as_str(), section.join(".")));
        let siblings = || self.known.iter().filter(|(known, _)| *known == section).map(|(_, name)| *name);
        let near = nearest(siblings(), name).or_else(|| nearest(names.iter().map(String::as_str), &key));
        let hint = if let Some(header) = quoted_group_header(&entry.path) {
            format!("quote a group name that has dots: {header}")
        } else if let Some(near) = near {
            format!("did you mean {near}?")
        } else if let Some((elsewhere, _)) = self.known.iter().find(|(_, known)| *known == name) {
            if elsewhere.is_empty() {
                format!("{name} belongs before the first section")
            } else {
                format!("{name} belongs in [{elsewhere}]")
            }
        } else if siblings().next().is_some() {
            let names = siblings().collect::<Vec<_>>().join(", ");
            let client = if siblings().any(|name| name == "properties") {
                let example = if section == "producer" { "linger.ms" } else { "fetch.min.bytes" };
                format!("; Kafka client properties such as {example} belong in [{section}.properties]")
            } else {
                String::new()
            };
            format!("valid settings are {names}{client}")
        } else {
            "the sections are zookeeper, secrets, token, producer, consumer and group.NAME".to_owned()
        };
        ConfigFault::Unknown { place: self.place(entry.line), key, hint }
    }
}

/// Returns the intended table header if TOML has split a group's name at its dots.
fn quoted_group_header(path: &[String]) -> Option<String> {
    let [section, tables @ .., _] = path else { return None };
    let properties = tables.iter().position(|table| nearest(["properties"].into_iter(), table).is_some());
    let (name, suffix) = properties.map_or((tables, ""), |end| (&tables[..end], ".properties"));
    (section == "group" && name.len() > 1).then(|| format!("[group.\"{}\"{suffix}]", name.join(".")))
}

fn dotted(section: &[&str], name: &str) -> String {
    let parts = section.iter().copied().filter(|part| !part.is_empty()).chain([name]);
    parts.collect::<Vec<_>>().join(".")
}
