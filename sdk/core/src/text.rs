//! Formats counts for messages.

use std::fmt::Display;

/// Formats a count with its noun: `1 message`, `2 messages`, `3 entries`.
pub fn plural(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'b'])) {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ies"),
        None => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noun_agrees_with_its_count() {
        let counts = [(0, "topic"), (1, "topic"), (1, "entry"), (11, "entry"), (2, "key"), (2, "standby")];
        let texts = counts.map(|(number, noun)| plural(number, noun));
        assert_eq!(texts, ["0 topics", "1 topic", "1 entry", "11 entries", "2 keys", "2 standbys"]);
    }
}
