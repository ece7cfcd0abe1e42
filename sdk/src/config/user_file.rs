//! Reads the text files and paths that users supply: configuration, passwords and certificates.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// Reads a file of at most `limit` bytes as UTF-8, or as UTF-16 if a byte order mark says so. The mark is removed.
/// Errors never quote the content. Blocking.
pub(crate) fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(expand_home(path)?)?.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::other(format!("the file is larger than the limit of {} KiB", limit >> 10)));
    }
    decode(&bytes).map_err(|cause| io::Error::other(format!("{cause}; save the file as UTF-8 text")))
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

fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let line = bytes[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
            format!("line {line} is not valid UTF-8")
        })?,
    };
    if text.contains('\0') {
        return Err("the file contains NUL bytes, as UTF-16 without a byte order mark does".to_owned());
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> Result<String, &'static str> {
    let (pairs, odd) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(to_unit)).collect();
    text.ok().filter(|_| odd.is_empty()).ok_or("the file starts as UTF-16 but is not valid UTF-16")
}
