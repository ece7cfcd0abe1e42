//! Finds the workspace's programs. Cargo gives a test the paths of its own package's programs only.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// Returns the path of `zmsctl`.
///
/// # Panics
/// As [`built`].
pub fn zmsctl() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| built("zmsctl"));
    &PATH
}

/// Returns the path of a program in the build that the running test belongs to.
///
/// # Panics
/// If the program is missing or older than its sources, because `cargo test` does not build it.
pub fn built(name: &str) -> PathBuf {
    let program = profile_directory().join(name);
    assert!(
        is_current(&program).unwrap_or(false),
        "{} is missing or older than its sources; `./dev test TARGET` builds it first",
        program.display()
    );
    program
}

/// Returns the directory of the running program's profile, such as `target/debug`.
///
/// # Panics
/// If the program is not in a build directory.
pub fn profile_directory() -> PathBuf {
    let running = env::current_exe().expect("this program's path");
    let directory = running.parent().expect("a build directory");
    // Cargo puts a program in that directory, and a test in `build/PACKAGE/HASH/out` below it.
    let levels = if directory.ends_with("out") { 4 } else { 0 };
    directory.ancestors().nth(levels).expect("a build directory").to_owned()
}

/// Compares a program with the sources that cargo lists beside it, in the syntax of a makefile.
fn is_current(program: &Path) -> Option<bool> {
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let built = modified(program)?;
    let rule = fs::read_to_string(program.with_extension("d")).ok()?;
    let sources = shlex::split(rule.split_once(": ")?.1)?;
    Some(sources.iter().all(|source| modified(Path::new(source)).is_some_and(|changed| changed <= built)))
}

#[cfg(test)]
mod tests {
    use std::{fs::File, time::Duration};

    use super::*;

    #[test]
    fn a_program_is_outdated_when_a_source_is_newer_or_missing() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("program");
        let path = directory.path().join("a source.rs");
        assert_eq!(is_current(&program), None);

        let source = File::create(&path).unwrap();
        let built = File::create(&program).unwrap().metadata().unwrap().modified().unwrap();
        let escaped = path.display().to_string().replace(' ', "\\ ");
        fs::write(program.with_extension("d"), format!("program: {escaped}\n")).unwrap();
        assert_eq!(is_current(&program), Some(true));
        source.set_modified(built + Duration::from_secs(1)).unwrap();
        assert_eq!(is_current(&program), Some(false));
        fs::remove_file(&path).unwrap();
        assert_eq!(is_current(&program), Some(false));
    }
}
