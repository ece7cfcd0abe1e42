//! A TOML file as a flat list of settings with their lines.

use toml::de::{DeTable, DeValue};

/// One setting of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Sections and name.
    pub(super) path: Vec<String>,
    /// As text, whether it was quoted or not; the elements of a list are separated by commas.
    pub(super) value: String,
    pub(super) line: usize,
}

/// Lists all settings, or says in which line what is wrong.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, (usize, String)> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    // The message alone: with its surroundings it would show a secret.
    let table = DeTable::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line(span.start));
        let hint = text.lines().nth(line - 1).and_then(lookalike_hint).unwrap_or_default();
        (line, format!("{}{hint}", error.message()))
    })?;
    let mut entries = Vec::new();
    gather(table.get_ref(), &mut Vec::new(), &line, &mut entries);
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// Names a character that looks like TOML syntax but is not, as in text pasted from a web page.
fn lookalike_hint(line: &str) -> Option<&'static str> {
    line.chars().find_map(|char| match char {
        '“' | '”' | '‘' | '’' => Some("; the line has typographic quotes"),
        '\u{200b}' | '\u{feff}' => Some("; the line has a zero-width space"),
        _ if char.is_whitespace() && !char.is_ascii() => {
            Some("; the line has a non-breaking or other non-ASCII space")
        }
        _ => None,
    })
}

fn gather(
    table: &DeTable<'_>,
    path: &mut Vec<String>,
    line: &impl Fn(usize) -> usize,
    entries: &mut Vec<Entry>,
) {
    for (key, value) in table {
        path.push(key.get_ref().to_string());
        match value.get_ref() {
            DeValue::Table(inner) => gather(inner, path, line, entries),
            value => {
                let line = line(key.span().start);
                entries.push(Entry { path: path.clone(), value: as_text(value), line });
            }
        }
        path.pop();
    }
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
        // Of a table in a list, which no setting takes.
        DeValue::Table(_) => "a table".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_listed_with_their_lines() {
        let text = "a = 5\n[s]\nb = [\"x\", \"y\"] # both\n[s.p]\n\"linger.ms\" = true\n";
        let shown = |entry: &Entry| format!("{}:{}={}", entry.line, entry.path.join("/"), entry.value);
        let entries: Vec<String> = entries(text).unwrap().iter().map(shown).collect();
        assert_eq!(entries, ["1:a=5", "3:s/b=x,y", "5:s/p/linger.ms=true"]);
    }

    #[test]
    fn a_syntax_error_names_lookalike_characters() {
        for (text, hint) in [
            ("a = 1\nb =\u{a0}'x'", "non-breaking"),
            ("a = “x”", "typographic"),
            ("a\u{200b} = 1", "zero-width"),
        ] {
            let (_, reason) = entries(text).unwrap_err();
            assert!(reason.contains(hint), "{reason}");
        }
    }

    #[test]
    fn what_is_no_toml_is_told_by_its_line_and_without_its_text() {
        let (line, reason) = entries("a = 1\nauth = \"svc:hunter2\n").unwrap_err();
        assert_eq!(line, 2);
        assert!(!reason.contains("hunter2"), "{reason}");
        assert_eq!(entries("a = 1\na = 2").unwrap_err().0, 2);
    }
}
