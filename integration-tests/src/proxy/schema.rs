//! Kafka's own descriptions of its responses, which its client library contains.

use std::collections::HashMap;
use std::error::Error;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::{fs, io};

use serde::Deserialize;

use crate::services::{jar_directory, java_class_path};

const DIRECTORY_IN_JAR: &str = "common/message";

/// The schemas by API key.
pub(super) static RESPONSES: LazyLock<HashMap<i16, Schema>> =
    LazyLock::new(|| load().expect("Kafka's message schemas can be read"));

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Schema {
    pub(super) api_key: i16,
    pub(super) name: String,
    /// The versions that have compact lengths and tagged fields.
    #[serde(default)]
    pub(super) flexible_versions: Versions,
    #[serde(default)]
    pub(super) fields: Vec<Field>,
    #[serde(default)]
    pub(super) common_structs: Vec<Field>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Field {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) versions: Versions,
    pub(super) nullable_versions: Versions,
    pub(super) tag: Option<serde::de::IgnoredAny>,
    pub(super) fields: Vec<Field>,
}

/// A range such as `3`, `3-7`, `3+` or `none`.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "String")]
pub(super) struct Versions(Option<RangeInclusive<i16>>);

impl Versions {
    pub(super) fn contains(&self, version: i16) -> bool {
        self.0.as_ref().is_some_and(|range| range.contains(&version))
    }
}

impl From<String> for Versions {
    fn from(text: String) -> Self {
        let (first, last) = text.split_once(['-', '+']).unwrap_or((&text, &text));
        Self(first.parse().ok().map(|first| first..=last.parse().unwrap_or(i16::MAX)))
    }
}

fn load() -> Result<HashMap<i16, Schema>, Box<dyn Error>> {
    let mut schemas = HashMap::new();
    for entry in fs::read_dir(extract()?)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with("Response.json") {
            let text = fs::read_to_string(path)?;
            let json: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
            let schema: Schema = serde_json::from_str(&json)?;
            schemas.insert(schema.api_key, schema);
        }
    }
    Ok(schemas)
}

/// Returns the directory of the schemas, and fills it on first use.
fn extract() -> Result<PathBuf, Box<dyn Error>> {
    let jars = fs::read_dir(java_class_path()?.trim_end_matches('*'))?.collect::<io::Result<Vec<_>>>()?;
    let jar = jars.iter().find(|jar| jar.file_name().to_string_lossy().starts_with("kafka-clients-"));
    let jar = jar.ok_or("the class path lacks kafka-clients")?;
    let cache = jar_directory("schemas");
    let directory = cache.join(jar.file_name());
    if !directory.exists() {
        fs::create_dir_all(&cache)?;
        let scratch = tempfile::tempdir_in(&cache)?;
        let output = Command::new("jar")
            .arg("xf")
            .arg(jar.path())
            .arg(DIRECTORY_IN_JAR)
            .current_dir(&scratch)
            .output()?;
        if !output.status.success() {
            return Err(format!("jar failed: {output:?}").into());
        }
        // Another process may have been faster.
        if let Err(error) = fs::rename(scratch.path().join(DIRECTORY_IN_JAR), &directory)
            && !directory.exists()
        {
            return Err(error.into());
        }
    }
    Ok(directory)
}
