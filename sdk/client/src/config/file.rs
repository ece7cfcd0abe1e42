//! Flattens a TOML file into a list of settings with line numbers.

use toml::de::{DeTable, DeValue};

/// The most settings in a file. Each section is looked up among all of them.
const MAX_SETTINGS: usize = 10_000;
/// Each setting keeps a copy of its sections' names. This fits the longest group with any property.
const MAX_PATH_BYTES: usize = 2048;

/// One setting of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileSetting {
    /// The enclosing sections, followed by the name.
    pub(super) path: Vec<String>,
    /// The value as text. The elements of an array are joined by commas.
    pub(super) value: String,
    pub(super) line: usize,
}

/// Returns all settings, or the line and message of a syntax error.
pub(super) fn entries(text: &str) -> Result<Vec<FileSetting>, (usize, String)> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    // Use only the message. The full error quotes the line, which may contain a secret.
    let table = DeTable::parse(text)
        .map_err(|error| (error.span().map_or(1, |span| line(span.start)), error.message().to_owned()))?;
    let mut entries = Vec::new();
    flatten(table.get_ref(), &mut Vec::new(), &line, &mut entries)?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn flatten(
    table: &DeTable<'_>,
    path: &mut Vec<String>,
    line: &impl Fn(usize) -> usize,
    entries: &mut Vec<FileSetting>,
) -> Result<(), (usize, String)> {
    for (key, value) in table {
        let at = line(key.span().start);
        path.push(key.get_ref().to_string());
        if path.iter().map(String::len).sum::<usize>() > MAX_PATH_BYTES {
            return Err((at, format!("the name has more than {MAX_PATH_BYTES} bytes, with its sections")));
        }
        match value.get_ref() {
            DeValue::Table(inner) => flatten(inner, path, line, entries)?,
            _ if entries.len() == MAX_SETTINGS => {
                return Err((at, format!("the file has more than {MAX_SETTINGS} settings")));
            }
            value => entries.push(FileSetting { path: path.clone(), value: as_text(value), line: at }),
        }
        path.pop();
    }
    Ok(())
}

fn as_text(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.to_string(), |number| number.to_string()),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(values) => {
            values.iter().map(|value| as_text(value.get_ref())).collect::<Vec<_>>().join(",")
        }
        // A table inside an array, which no setting accepts.
        DeValue::Table(_) => "a table".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_listed_with_their_lines() {
        let text = "a = 5\n[s]\nb = [\"x\", \"y\"] # both\n[s.p]\n\"linger.ms\" = true\n";
        let shown = |entry: &FileSetting| format!("{}:{}={}", entry.line, entry.path.join("/"), entry.value);
        let entries: Vec<String> = entries(text).unwrap().iter().map(shown).collect();
        assert_eq!(entries, ["1:a=5", "3:s/b=x,y", "5:s/p/linger.ms=true"]);
    }

    #[test]
    fn too_many_settings_and_a_long_name_are_refused() {
        let many: Vec<_> = (0..=MAX_SETTINGS).map(|number| format!("a{number} = 1")).collect();
        assert!(entries(&many[1..].join("\n")).is_ok());
        assert!(entries(&many.join("\n")).unwrap_err().1.contains("10000 settings"));
        assert!(
            entries(&format!("[{}]\na = 1", "x".repeat(MAX_PATH_BYTES)))
                .unwrap_err()
                .1
                .contains("2048 bytes")
        );
    }

    #[test]
    fn a_syntax_error_gives_the_line_number_but_not_its_text() {
        let (line, reason) = entries("a = 1\nauth = \"svc:hunter2\n").unwrap_err();
        assert_eq!(line, 2);
        assert!(!reason.contains("hunter2"), "{reason}");
        assert_eq!(entries("a = 1\na = 2").unwrap_err().0, 2);
    }
}
