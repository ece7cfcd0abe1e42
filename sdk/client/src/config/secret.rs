//! Resolves `${env:NAME}` and `${file:/path}` references in property values, so that secrets stay out of the registry.

use std::{collections::BTreeSet, env::VarError, path::Path};

use parking_lot::Mutex;

use super::user_file;

/// The maximum size of a referenced file, which fits any certificate chain.
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// The maximum size of a value with several references, which could name the same file thousands of times.
const MAX_VALUE_BYTES: usize = 1024 * 1024;

const NOT_SET: &str = "the variable is not set";

/// A reference that could not be resolved.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reference} cannot be read: {cause}")]
pub(crate) struct Unreadable {
    reference: String,
    /// Never contains the secret.
    cause: String,
}

impl Unreadable {
    fn new(reference: &str, cause: &str) -> Self {
        Self { reference: reference.to_owned(), cause: cause.to_owned() }
    }

    /// Returns the reference, followed by the cause in parentheses unless the variable is simply unset.
    pub(crate) fn annotated_reference(self) -> String {
        if self.cause == NOT_SET { self.reference } else { format!("{} ({})", self.reference, self.cause) }
    }
}

/// Returns whether a value contains a reference, in which case the resolved value must not be logged.
pub(crate) fn is_reference(value: &str) -> bool {
    value.contains("${env:") || value.contains("${file:")
}

/// Replaces every reference in `value`, and removes a final line break. Other text, including other `${…}`
/// forms, is left unchanged.
pub(crate) fn resolve(value: &str) -> Result<String, Unreadable> {
    let mut resolved = String::with_capacity(value.len());
    let mut rest = value;
    while let Some(start) = next_reference(rest) {
        resolved.push_str(&rest[..start]);
        let end = rest[start..]
            .find('}')
            .map(|length| start + length)
            .ok_or_else(|| Unreadable::new(&rest[start..], "the closing brace is missing"))?;
        resolved.push_str(&read(&rest[start..=end])?);
        if resolved.len() > MAX_VALUE_BYTES {
            let cause = format!("the value would be larger than the limit of {} KiB", MAX_VALUE_BYTES >> 10);
            return Err(Unreadable::new(&rest[start..=end], &cause));
        }
        rest = &rest[end + 1..];
    }
    resolved.push_str(without_trailing_lines(rest));
    Ok(resolved)
}

/// Returns the kind and the target of each reference that [`resolve`] would read.
pub(super) fn references(mut value: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let (inner, rest) = value[next_reference(value)? + 2..].split_once('}')?;
        value = rest;
        inner.split_once(':').map(|(kind, target)| (kind, target.trim()))
    })
}

fn next_reference(text: &str) -> Option<usize> {
    let mut starts = text.match_indices("${").map(|(at, _)| at);
    starts.find(|at| ["${env:", "${file:"].iter().any(|kind| text[*at..].starts_with(kind)))
}

fn read(reference: &str) -> Result<String, Unreadable> {
    let inner = &reference[2..reference.len() - 1];
    let (kind, target) = inner.split_once(':').unwrap_or_default();
    if kind == "env" {
        let text = std::env::var(target.trim()).map(|text| without_trailing_lines(&text).to_owned());
        return text.map_err(|error| match error {
            VarError::NotPresent => Unreadable::new(reference, NOT_SET),
            // The error's own message would quote the value.
            VarError::NotUnicode(_) => Unreadable::new(reference, "the variable is not valid UTF-8"),
        });
    }
    let text = user_file::read_text(Path::new(target.trim()), MAX_FILE_BYTES)
        .map_err(|error| Unreadable::new(reference, &error.to_string()))?;
    let secret = without_trailing_lines(&text);
    if secret.is_empty() {
        warn_once(reference, "the secret file is empty");
    } else if secret.trim() != secret && !secret.contains("-----BEGIN") {
        warn_once(
            reference,
            "the secret file begins or ends with whitespace, which counts as part of the secret",
        );
    }
    Ok(secret.to_owned())
}

/// Removes the final line ending and any blank lines after it, which editors and `echo` add to a secret.
/// Spaces on the last line may belong to a password.
pub(crate) fn without_trailing_lines(text: &str) -> &str {
    let content = text.trim_end().len();
    text[content..].find(['\r', '\n']).map_or(text, |spaces| &text[..content + spaces])
}

/// Warns once per reference, since files are read again for every connection and every check for new credentials.
fn warn_once(reference: &str, problem: &str) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if WARNED.lock().insert(reference.to_owned()) {
        tracing::warn!(reference, "{problem}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_without_references_is_unchanged() {
        for text in ["", "plain", "${other:x}", "a $ {env:b}", "${"] {
            assert_eq!(resolve(text).as_deref(), Ok(text));
        }
    }

    #[test]
    fn environment_references_are_replaced_anywhere() {
        let path = std::env::var("PATH").unwrap();
        assert_eq!(resolve("<${env:PATH}|${env:PATH}>"), Ok(format!("<{path}|{path}>")));
    }

    #[test]
    fn a_literal_loses_its_final_line_break_and_keeps_its_spaces() {
        assert_eq!(resolve(" hunter2 \r\n").as_deref(), Ok(" hunter2 "));
    }

    #[test]
    fn many_references_cannot_exhaust_the_memory() {
        let error = resolve(&"${env:PATH}".repeat(MAX_VALUE_BYTES)).unwrap_err();
        assert!(error.cause.contains("limit of 1024 KiB"), "{error}");
    }

    fn resolve_file(content: &[u8]) -> Result<String, Unreadable> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        resolve(&format!("${{file:{}}}", file.path().display()))
    }

    #[test]
    fn a_file_is_read_without_its_byte_order_mark_and_line_ending() {
        let windows = "\u{feff}s3crét \r\n";
        let utf16 =
            |to_bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(to_bytes).collect::<Vec<_>>();
        for content in
            ["s3crét \n  \n".into(), windows.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        {
            assert_eq!(resolve_file(&content).as_deref(), Ok("s3crét "), "{content:?}");
        }
    }

    #[test]
    fn an_empty_or_padded_file_is_logged_once() {
        for (content, warnings) in [("", 1), ("hunter2 \n", 1), ("hunter2\n", 0)] {
            let [file, log] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
            std::fs::write(file.path(), content).unwrap();
            let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
            // With a single subscriber, tracing disables a call site that another thread reaches first.
            let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
            let _guard = tracing::subscriber::set_default(subscriber);
            resolve(&format!("${{file:{}}}", file.path().display()).repeat(2)).unwrap();
            let log = std::fs::read_to_string(log.path()).unwrap();
            assert!(log.lines().count() == warnings && !log.contains("hunter2"), "{content:?}: {log}");
        }
    }

    #[test]
    fn an_error_names_the_reference_and_the_cause() {
        for (reference, cause) in [
            ("${env:ZMS_SURELY_NOT_SET}", NOT_SET),
            ("${env:}", NOT_SET),
            ("${env:OPEN", "closing brace"),
            ("${file:/surely/not/there}", "No such file"),
            ("${file:~}", "Is a directory"),
        ] {
            let error = resolve(&format!("visible {reference}")).unwrap_err();
            assert!(error.reference == reference && error.cause.contains(cause), "{error}");
        }
    }

    #[test]
    fn unusable_content_is_explained_and_not_quoted() {
        for (content, cause) in [
            (&b"hunter2\n\xe9"[..], "line 2 is not UTF-8 text"),
            (&b"hunter2".repeat(40_000), "limit of 256 KiB"),
        ] {
            let message = resolve_file(content).unwrap_err().annotated_reference();
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }
}
