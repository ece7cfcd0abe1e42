//! Names with wildcards, such as `billing-*`.

use zms_sdk_operator::admin::Entry;

/// Returns whether `name` has a wildcard: `*`, `?` or a set in brackets.
pub(crate) fn has_wildcard(name: &str) -> bool {
    name.contains(['*', '?', '[']) && glob::Pattern::new(name).is_ok()
}

/// Returns the entries whose names match `pattern`. A group's name may itself contain wildcard characters, so an entry
/// with exactly that name is the only match.
pub(crate) fn matching<M>(pattern: &str, mut entries: Vec<Entry<M>>) -> Vec<Entry<M>> {
    entries.retain(|entry| !matches!(entry.meta, Ok(None)));
    let glob = glob::Pattern::new(pattern).ok().filter(|_| entries.iter().all(|entry| entry.name != pattern));
    entries.retain(|entry| glob.as_ref().map_or(entry.name == pattern, |glob| glob.matches(&entry.name)));
    entries
}
