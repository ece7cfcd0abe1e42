//! Reads the text files and paths that users supply: configuration, passwords and certificates.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use zms_core::text;

/// Reads and [decodes](text::decode) a file of at most `limit` bytes. Errors never quote the content.
/// Blocking.
pub(crate) fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(expand_home(path)?)?.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::other(format!("the file is larger than the limit of {} KiB", limit >> 10)));
    }
    decode(&bytes)
}

/// [Decodes](text::decode) the content of a file, or the output of a command.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let text =
        text::decode(bytes).map_err(|error| io::Error::other(format!("line {} is {error}", error.line)))?;
    Ok(text.into_owned())
}

/// Replaces a leading `~`, `$HOME` or `${HOME}` with the home directory.
pub(crate) fn expand_home(path: &Path) -> io::Result<PathBuf> {
    let Some(rest) = ["~", "$HOME", "${HOME}"].iter().find_map(|home| path.strip_prefix(home).ok()) else {
        return Ok(path.to_owned());
    };
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    Ok(home
        .ok_or_else(|| io::Error::other("the home directory is unknown; use an absolute path"))?
        .join(rest))
}
