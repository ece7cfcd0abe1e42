//! Reads the keys of one TOML table, and records each fault with its line. No message quotes a value, which may be a secret.

use std::{collections::BTreeMap, fmt::Display};

use toml::de::{DeTable, DeValue};
use zms_core::{metadata::property::nearest, text::excerpt};
use zms_sdk_client::TopicName;

use super::Settings;
use crate::ops::failure_topics::links::LinkChoice;

/// Further faults are not recorded, because their messages could take far more memory than the file.
pub(super) const MAX_FAULTS: usize = 1000;
/// The limit of the dotted names before a key, of which each key gets a copy.
const MAX_PREFIX_BYTES: usize = 128;

/// An error in the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fault {
    pub(crate) line: usize,
    pub(crate) message: String,
}

/// Where a table and its keys are in the file.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// `cluster`, `topic`, `group`, `migration` or `znode`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) line: usize,
    keys: BTreeMap<String, usize>,
}

impl Place {
    pub(crate) fn has(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    /// Returns a fault on the line of `key`. In a table of settings, that is the one which `reason` mentions first.
    pub(crate) fn fault(&self, key: &str, reason: impl Display) -> Fault {
        let (reason, prefix) = (reason.to_string(), format!("{key}."));
        let settings = self.keys.iter().filter_map(|(name, line)| {
            let name = name.strip_prefix(&prefix)?;
            Some((reason.find(name).unwrap_or(usize::MAX), std::cmp::Reverse(name.len()), *line))
        });
        let line = self.keys.get(key).copied().or_else(|| settings.min().map(|(.., line)| line));
        Fault {
            line: line.unwrap_or(self.line),
            message: format!("{} {}: {reason}", self.kind, excerpt(&self.name)),
        }
    }
}

/// Converts the byte offsets in a part of the file to line numbers.
pub(crate) struct Lines {
    first: usize,
    ends: Vec<usize>,
}

impl Lines {
    /// `first` is the number of the part's first line.
    pub(crate) fn of(text: &str, first: usize) -> Self {
        Self { first, ends: text.match_indices('\n').map(|(at, _)| at).collect() }
    }

    pub(crate) fn at(&self, offset: usize) -> usize {
        self.ends.partition_point(|newline| *newline < offset) + self.first
    }
}

/// The keys that have not been read yet. Nested tables are flattened, so `retention.ms` needs no quotes.
pub(crate) struct Table<'a> {
    place: Place,
    values: BTreeMap<String, &'a DeValue<'a>>,
    known: Vec<&'static str>,
    faults: Vec<Fault>,
}

impl<'a> Table<'a> {
    pub(crate) fn new(
        kind: &'static str,
        name: &str,
        line: usize,
        table: &'a DeTable<'a>,
        lines: &Lines,
    ) -> Self {
        let place = Place { kind, name: name.to_owned(), line, keys: BTreeMap::new() };
        let mut this = Self { place, values: BTreeMap::new(), known: Vec::new(), faults: Vec::new() };
        this.collect("", table, lines);
        this
    }

    fn collect(&mut self, prefix: &str, table: &'a DeTable<'a>, lines: &Lines) {
        for (key, value) in table {
            let (line, key) = (lines.at(key.span().start), format!("{prefix}{}", key.get_ref()));
            match value.get_ref() {
                DeValue::Table(_) if key.len() > MAX_PREFIX_BYTES => {
                    self.place.keys.insert(key.clone(), line);
                    self.fault(&key, "the dotted name is too long; put a name that contains dots in quotes");
                }
                DeValue::Table(inner) if !inner.is_empty() => self.collect(&format!("{key}."), inner, lines),
                value => {
                    let last = self.place.keys.entry(key.clone()).or_default();
                    *last = line.max(*last);
                    if self.values.insert(key.clone(), value).is_some() {
                        self.fault(&key, "duplicate key");
                    }
                }
            }
        }
    }

    pub(crate) fn fault(&mut self, key: &str, reason: impl Display) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(self.place.fault(key, format!("{}: {reason}", excerpt(key))));
        }
    }

    /// Whether the table has a key, read or not.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.place.has(key)
    }

    /// Whether the keys that were read so far have no fault.
    pub(crate) fn is_valid(&self) -> bool {
        self.faults.is_empty()
    }

    pub(crate) fn require(&mut self, key: &str) {
        if !self.has(key) {
            self.fault(key, "this key is required");
        }
    }

    fn take<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<T> {
        self.known.push(key);
        read(self.values.remove(key)?).map_err(|reason| self.fault(key, reason)).ok()
    }

    pub(crate) fn text(&mut self, key: &'static str) -> Option<String> {
        self.parsed(key, |text| Ok::<_, String>(text.to_owned()))
    }

    pub(crate) fn parsed<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.take(key, |value| {
            parse(value.as_str().ok_or("expected a string in quotes")?).map_err(|error| error.to_string())
        })
    }

    pub(crate) fn list<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<Vec<T>> {
        const EXPECTED: &str = r#"expected an array of strings, such as ["a", "b"]"#;
        let item =
            |item: &DeValue<'_>| parse(item.as_str().ok_or(EXPECTED)?).map_err(|error| error.to_string());
        self.take(key, |value| {
            value.as_array().ok_or(EXPECTED)?.iter().map(|it| item(it.get_ref())).collect()
        })
    }

    pub(crate) fn flag(&mut self, key: &'static str) -> bool {
        self.take(key, |value| Ok(value.as_bool().ok_or("expected true or false")?)).unwrap_or_default()
    }

    /// Takes a key if its value is `true`, and otherwise leaves it for another reader.
    pub(crate) fn take_if_true(&mut self, key: &'static str) -> bool {
        self.values.get(key).is_some_and(|value| value.as_bool() == Some(true)) && self.flag(key)
    }

    /// Reads a boolean, or the name of a topic.
    pub(crate) fn link(&mut self, key: &'static str) -> Option<LinkChoice> {
        self.take(key, |value| match (value.as_bool(), value.as_str()) {
            (Some(true), _) => Ok(LinkChoice::Default),
            (Some(false), _) => Ok(LinkChoice::None),
            (_, Some(name)) => TopicName::new(name).map(LinkChoice::Topic).map_err(|error| error.to_string()),
            _ => Err("expected true, false or a topic in quotes".to_owned()),
        })
    }

    pub(crate) fn count(&mut self, key: &'static str, max: i32) -> Option<i32> {
        self.take(key, |value| {
            let count =
                integer(value).and_then(|it| i32::try_from(it).ok()).filter(|it| (1..=max).contains(it));
            count.ok_or_else(|| format!("expected a number from 1 to {max}"))
        })
    }

    pub(crate) fn settings(&mut self, key: &'static str) -> Settings {
        self.take(key, |value| Ok(value.as_table().map(drop).ok_or("expected a table")?));
        let (prefix, mut settings) = (format!("{key}."), Settings::new());
        for (key, value) in std::mem::take(&mut self.values) {
            let Some(name) = key.strip_prefix(&prefix) else {
                self.values.insert(key, value);
                continue;
            };
            let text = match value {
                DeValue::String(text) => Some(text.to_string()),
                DeValue::Float(number) => Some(number.as_str().to_owned()),
                DeValue::Boolean(flag) => Some(flag.to_string()),
                other => integer(other).map(|number| number.to_string()),
            };
            match text {
                Some(text) if !name.is_empty() => drop(settings.insert(name.to_owned(), text)),
                _ => self.fault(&key, "expected a string, a number or a boolean"),
            }
        }
        settings
    }

    /// Reports the keys that were not read.
    pub(crate) fn finish(mut self, faults: &mut Vec<Fault>) -> Place {
        for key in std::mem::take(&mut self.values).into_keys().take(MAX_FAULTS) {
            let known = || self.known.iter().copied();
            let first = key.split('.').next().unwrap_or_default();
            let hint = match nearest(known(), &key).or_else(|| nearest(known(), first)) {
                Some(similar) => format!("did you mean {similar}?"),
                None if key.contains('.') => "put a name that contains a dot in quotes".to_owned(),
                None => format!("expected {}", self.known.join(", ")),
            };
            self.fault(&key, format!("unknown key; {hint}"));
        }
        faults.append(&mut self.faults);
        self.place
    }
}

pub(crate) fn integer(value: &DeValue<'_>) -> Option<i64> {
    value.as_integer().and_then(|number| i64::from_str_radix(number.as_str(), number.radix()).ok())
}
