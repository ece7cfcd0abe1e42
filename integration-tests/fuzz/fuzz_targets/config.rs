//! Reads the input as a service's configuration file. That validates Kafka properties with librdkafka, but opens no client
//! and resolves no reference to a secret.
#![no_main]

#[path = "../../../sdk/client/src/config/file.rs"]
mod file;
#[path = "../../../sdk/client/src/config/user_file.rs"]
mod user_file;

use std::{fs, path::Path};

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use toml::de::{DeTable, DeValue};
use zms_core::metadata::property::is_secret;
use zms_fuzz::{SECRET, assert_one_line, temporary_file};
use zms_sdk::ZmsBuilder;

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    let path = temporary_file();
    fs::write(&path, data).expect("a writable temporary directory");
    // The builder takes a millisecond even without settings, so it gets only a sample of the files that are not TOML.
    let shown =
        syntax_error(&path).filter(|_| !data.len().is_multiple_of(32)).unwrap_or_else(|| build(&path));
    // The harness cannot locate the secret in a UTF-16 file.
    if let Some(text) = shown.contains(SECRET).then(|| str::from_utf8(data).ok()).flatten() {
        let table = DeTable::parse(text.trim_start_matches('\u{feff}'));
        let is_public = table.is_ok_and(|table| may_show(&DeValue::Table(table.into_inner()), ""));
        assert!(is_public, "shows a secret: {shown}");
    }
});

fn syntax_error(path: &Path) -> Option<String> {
    let text = match user_file::read_text(path, 1 << 20) {
        Ok(text) => text,
        Err(error) => return Some(error.to_string()),
    };
    let (line, reason) = file::entries(&text).err()?;
    assert!((1..=text.split('\n').count()).contains(&line), "no line {line}");
    Some(reason)
}

/// Returns everything that a service could log about the result.
fn build(path: &Path) -> String {
    match ZmsBuilder::from_config(path) {
        Ok(builder) => format!("{builder:?}"),
        Err(error) => {
            assert!(!error.faults().is_empty());
            error.faults().iter().for_each(|fault| assert_one_line(fault, 4096));
            format!("{error} {error:?}")
        }
    }
}

/// Returns `true` if [`SECRET`] occurs in a key, or in a value that is no password.
fn may_show(value: &DeValue<'_>, path: &str) -> bool {
    match value {
        DeValue::Table(table) => table.iter().any(|(key, value)| {
            let key = key.get_ref();
            key.contains(SECRET) || may_show(value.get_ref(), &format!("{path}.{key}"))
        }),
        DeValue::Array(values) => values.iter().any(|value| may_show(value.get_ref(), path)),
        DeValue::String(text) => text.contains(SECRET) && !is_password(path, text),
        _ => false,
    }
}

fn is_password(path: &str, text: &str) -> bool {
    match path {
        // The user's name comes first, and is no secret.
        ".zookeeper.auth" | ".zookeeper.sasl" => {
            text.split_once(':').is_none_or(|(user, _)| !user.contains(SECRET))
        }
        _ => path.split_once(".properties.").is_some_and(|(_, name)| is_secret(name)),
    }
}
