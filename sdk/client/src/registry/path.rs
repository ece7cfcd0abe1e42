//! Request validation shared by all registry implementations.

use zms_core::metadata::name::fits_a_node;

use super::port::RegistryError;

/// The maximum size of a node's data in bytes. `ZooKeeper` closes the connection on a request above 1 MiB.
pub(super) const MAX_DATA: usize = 1024 * 1024 - 4096;

/// Rejects a path that `ZooKeeper` would reject, without a round trip.
pub(super) fn check_path(path: &str) -> Result<(), RegistryError> {
    let Some(rest) = path.strip_prefix('/') else {
        return Err(invalid(path, "does not start with '/'"));
    };
    if !path.chars().all(|char| char == '/' || fits_a_node(char)) {
        return Err(invalid(
            path,
            "contains characters that ZooKeeper rejects: control, private-use, or from U+FFF0 up, such as emoji",
        ));
    }
    let is_bad = |segment: &str| matches!(segment, "" | "." | "..");
    if !rest.is_empty() && rest.split('/').any(is_bad) {
        return Err(invalid(path, "has an empty, '.' or '..' segment"));
    }
    Ok(())
}

/// Rejects data larger than [`MAX_DATA`].
pub(super) fn check_data(path: &str, data: &[u8]) -> Result<(), RegistryError> {
    if data.len() <= MAX_DATA {
        return Ok(());
    }
    let reason = format!("{path}: {} bytes of data, more than the {MAX_DATA} allowed", data.len());
    Err(RegistryError::Invalid { reason })
}

/// Rejects negative versions. `ZooKeeper` would treat -1 as matching any version.
pub(super) fn check_version(path: &str, version: i32) -> Result<(), RegistryError> {
    if version >= 0 {
        return Ok(());
    }
    Err(RegistryError::Invalid { reason: format!("{path}: version {version} is negative") })
}

/// Returns the parent's path, or `None` for the root and its direct children.
pub(super) fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty())
}

fn invalid(path: &str, what: &str) -> RegistryError {
    RegistryError::Invalid { reason: format!("path {path:?} {what}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_must_be_absolute_and_well_formed() {
        for good in ["/", "/zms", "/zms/topic/a.b", "/zms/topic/x||y"] {
            assert!(check_path(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "zms",
            "/zms/",
            "//zms",
            "/zms/./a",
            "/zms/..",
            "/zms/a\0b",
            "/zms/a\nb",
            "/zms/\u{e000}",
            "/😀",
        ] {
            assert!(matches!(check_path(bad), Err(RegistryError::Invalid { .. })), "{bad:?}");
        }
    }

    #[test]
    fn parents_end_below_the_root() {
        assert_eq!(parent("/zms/topic/orders"), Some("/zms/topic"));
        assert_eq!(parent("/zms"), None);
        assert_eq!(parent("/"), None);
    }
}
