//! Reads a broker's commit log from its files, because a topic that a migration has sealed refuses pulls.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read},
    path::Path,
};

use crate::guarantees::LogRecord;

/// The magic number of a record whose topic has a length of one byte.
const RECORD: [u8; 4] = [0xda, 0xa3, 0x20, 0xa7];
/// The magic number of the padding at the end of a full file.
const PADDING: [u8; 4] = [0xcb, 0xd4, 0x31, 0x94];
const UNWRITTEN: [u8; 4] = [0; 4];

/// Returns the records of `topic`, with their queue ids as partitions. Bodies are not decompressed.
pub(super) fn read(directory: &Path, topic: &str) -> io::Result<Vec<LogRecord>> {
    let mut records = Vec::new();
    for file in fs::read_dir(directory)? {
        let mut file = BufReader::new(File::open(file?.path())?);
        while let Some(fields) = next_record(&mut file)? {
            records.extend(parse(&fields, topic)?);
        }
    }
    Ok(records)
}

/// Returns what follows the size and the magic number of the next record, or `None` after the last one.
fn next_record(file: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let size = length::<4>(file)?;
    match array(file)? {
        RECORD => bytes(file, size.saturating_sub(8)).map(Some),
        PADDING | UNWRITTEN => Ok(None),
        magic => Err(io::Error::other(format!("unknown record format {magic:02x?}"))),
    }
}

/// Returns `None` for a record of another topic.
fn parse(mut fields: &[u8], topic: &str) -> io::Result<Option<LogRecord>> {
    let fields = &mut fields;
    let _checksum = array::<4>(fields)?;
    let partition = i32::from_be_bytes(array(fields)?);
    let _flag = array::<4>(fields)?;
    let offset = i64::from_be_bytes(array(fields)?);
    // These are the log position, the flags, two times, two IPv4 hosts, the attempts and the transaction.
    array::<56>(fields)?;
    let payload = text::<4>(fields)?;
    if text::<1>(fields)? != topic {
        return Ok(None);
    }
    let properties = text::<2>(fields)?;
    let key = properties.split('\u{2}').find_map(|property| property.strip_prefix("KEYS\u{1}"));
    Ok(Some(LogRecord { partition, offset, key: key.unwrap_or_default().to_owned(), payload }))
}

/// Reads a string whose length takes `N` bytes.
fn text<const N: usize>(from: &mut impl Read) -> io::Result<String> {
    let count = length::<N>(from)?;
    Ok(String::from_utf8_lossy(&bytes(from, count)?).into_owned())
}

fn length<const N: usize>(from: &mut impl Read) -> io::Result<usize> {
    Ok(array::<N>(from)?.into_iter().fold(0, |sum, byte| sum << 8 | usize::from(byte)))
}

fn array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut buffer = [0; N];
    from.read_exact(&mut buffer).map(|()| buffer)
}

fn bytes(from: &mut impl Read, count: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; count];
    from.read_exact(&mut buffer).map(|()| buffer)
}
