//! The location of the snapshot file.

use std::path::{Path, PathBuf};

/// Returns the registry's file in `$XDG_STATE_HOME/zms` or `$HOME/.local/state/zms`, or `None` if neither variable is
/// set.
pub(crate) fn default_path(connect: &str) -> Option<PathBuf> {
    let directory =
        directory(|name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from))?;
    Some(path_in(&directory, connect))
}

/// Returns the path of the registry's file in `directory`.
pub(crate) fn path_in(directory: &Path, connect: &str) -> PathBuf {
    directory.join(format!("registry-{}.json", fingerprint(connect)))
}

fn directory(variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    variable("XDG_STATE_HOME")
        .map(|home| home.join("zms"))
        .or_else(|| Some(variable("HOME")?.join(".local").join("state").join("zms")))
}

/// Hashes the connect string with 64-bit FNV-1a. Unlike the standard library's hashers, it is stable across builds.
pub(super) fn fingerprint(connect: &str) -> String {
    let hash = connect.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_never_changes_between_builds() {
        assert_eq!(fingerprint(""), "cbf29ce484222325");
        assert_eq!(fingerprint("a"), "af63dc4c8601ec8c");
        assert_ne!(fingerprint("zk1:2181/a"), fingerprint("zk1:2181/b"));
    }

    #[test]
    fn the_most_specific_directory_wins() {
        let environment = |known: &'static [&'static str]| {
            directory(move |name| known.contains(&name).then(|| PathBuf::from(format!("/{name}"))))
        };
        let all = environment(&["XDG_STATE_HOME", "HOME"]);
        assert_eq!(all, Some("/XDG_STATE_HOME/zms".into()));
        assert_eq!(environment(&["HOME"]), Some("/HOME/.local/state/zms".into()));
        assert_eq!(environment(&[]), None);
    }
}
