//! Groups the items that share a key, and shortens long lists of names.

use std::collections::HashMap;

use super::details::is_verbose;

/// The characters of names that fit into one wrapped line, beside its indentation and its count of the rest.
pub(crate) const LINE_OF_NAMES: usize = 75;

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
    fn a_long_list_counts_what_it_leaves_out() {
        assert_eq!(names_within(["orders", "carts", "emails"], 13), "orders, carts and 1 more");
        assert_eq!(names_within(["orders", "carts"], 1), "orders and 1 more");
    }
}
