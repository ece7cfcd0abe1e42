//! Folds the sentences about many topics or groups that say the same.

use std::collections::{BTreeSet, HashMap};

use super::details::is_verbose;

/// The characters of names that fit into one wrapped line, beside its indentation and its count of the rest.
pub(crate) const LINE_OF_NAMES: usize = 75;

/// Returns a sentence without what differs between like cases: `names`, numbers, plurals and remarks in
/// parentheses.
pub(crate) fn shape(text: &str, names: &BTreeSet<&str>) -> String {
    const ANY: &str = "*";
    let mut words = Vec::new();
    let outside_parentheses = text.split('(').map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    for word in outside_parentheses.flat_map(str::split_whitespace) {
        let word = word.trim_matches([',', ';', ':', '.', '`', '\'']);
        let is_variable = names.contains(word) || word.starts_with(|first: char| first.is_ascii_digit());
        let follows_variable = words.last() == Some(&ANY);
        // A list of any length, such as `a, b and 3 more`, counts as one name.
        if follows_variable && (is_variable || ["and", "more"].contains(&word)) {
            continue;
        }
        words.push(if is_variable { ANY } else { word.trim_end_matches('s') });
    }
    words.join(" ")
}

/// Groups the items that have the same key, in the order in which the keys first appear.
pub(crate) fn by_key<T, K: Eq + std::hash::Hash>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> Vec<Vec<T>> {
    let mut places = HashMap::new();
    let mut groups: Vec<Vec<T>> = Vec::new();
    for item in items {
        let place = *places.entry(key(&item)).or_insert(groups.len());
        if place == groups.len() {
            groups.push(Vec::new());
        }
        groups[place].push(item);
    }
    groups
}

/// Lists as many names as fit into `width` characters, at least one, and counts the rest. With `--verbose` it
/// lists all.
pub(crate) fn names_within<'a>(names: impl IntoIterator<Item = &'a str>, width: usize) -> String {
    let mut names = names.into_iter().peekable();
    let mut list = names.next().unwrap_or_default().to_owned();
    while let Some(name) = names.next_if(|name| is_verbose() || list.len() + ", ".len() + name.len() <= width)
    {
        list = format!("{list}, {name}");
    }
    match names.count() {
        0 => list,
        rest => format!("{list} and {rest} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_that_differ_only_in_names_and_numbers_have_one_shape() {
        let names = ["orders", "app.logs", "g1", "g2"].into();
        let shape = |text| shape(text, &names);
        assert_eq!(
            shape("orders has 1 record for g1 (rdkafka at h1)."),
            shape("app.logs has 92 records for g1, g2 and 3 more (java at h2).")
        );
        assert_ne!(shape("orders is compacted"), shape("orders is empty"));
    }

    #[test]
    fn a_long_list_counts_what_it_leaves_out() {
        assert_eq!(names_within(["orders", "carts", "emails"], 13), "orders, carts and 1 more");
        assert_eq!(names_within(["orders", "carts"], 1), "orders and 1 more");
    }
}
