//! Records as a pull returns them, and as a batch sends them.

use std::{
    borrow::Cow,
    io::{Read, Write},
    net::{IpAddr, SocketAddr},
};

use bytes::BufMut;
use flate2::{Compression, Crc, read::ZlibDecoder, write::ZlibEncoder};

use super::{Malformed, Reader};

/// The largest body after decompression.
pub(crate) const MAX_INFLATED: usize = 32 << 20;

/// The flag of a compressed body. Without further flags the codec is zlib.
pub(crate) const COMPRESSED: i32 = 1;
const BORN_HOST_V6: i32 = 1 << 4;
const STORE_HOST_V6: i32 = 1 << 5;
const INNER_BATCH: i32 = 1 << 7;

/// The magic numbers of records with a topic length of one and of two bytes.
const MAGIC_V1: [u8; 4] = [0xda, 0xa3, 0x20, 0xa7];
const MAGIC_V2: [u8; 4] = [0xda, 0xa3, 0x20, 0xab];

/// One record of a pull response.
#[derive(Debug)]
pub(crate) struct StoredRecord<'a> {
    pub(crate) offset: i64,
    /// The producer's time.
    pub(crate) born_ms: i64,
    /// The broker's time.
    pub(crate) stored_ms: i64,
    /// The master that stored the record. A slave keeps it.
    pub(crate) store_host: SocketAddr,
    pub(crate) properties: &'a [u8],
    flags: i32,
    body: &'a [u8],
    body_checksum: u32,
}

impl<'a> StoredRecord<'a> {
    /// Parses the first record of `data`, and returns it with the remaining data.
    pub(crate) fn parse(data: &'a [u8]) -> Result<(Self, &'a [u8]), Malformed> {
        let mut all = Reader(data);
        let length = usize::try_from(all.i32()?).unwrap_or(0).saturating_sub(4);
        let mut reader = Reader(all.bytes(length)?);
        let magic = reader.array()?;
        let body_checksum = u32::from_be_bytes(reader.array()?);
        let _queue_and_flag = reader.bytes(8)?;
        let (offset, _log_position, flags) = (reader.i64()?, reader.i64()?, reader.i32()?);
        let born_ms = reader.i64()?;
        let _born_host = reader.bytes(if flags & BORN_HOST_V6 == 0 { 8 } else { 20 })?;
        let stored_ms = reader.i64()?;
        let ip = if flags & STORE_HOST_V6 == 0 {
            IpAddr::from(reader.array::<4>()?)
        } else {
            IpAddr::from(reader.array::<16>()?)
        };
        let store_host = SocketAddr::new(ip, u16::try_from(reader.i32()?).unwrap_or(0));
        let _attempts_and_transaction = reader.bytes(12)?;
        let body = reader.prefixed::<4>()?;
        let _topic = match magic {
            MAGIC_V1 => reader.prefixed::<1>()?,
            MAGIC_V2 => reader.prefixed::<2>()?,
            _ => return Err(Malformed(format!("unknown record format {magic:02x?}"))),
        };
        if !(0..i64::MAX).contains(&offset) {
            return Err(Malformed(format!("invalid offset {offset}")));
        }
        let properties = reader.prefixed::<2>()?;
        Ok((Self { offset, born_ms, stored_ms, store_host, properties, flags, body, body_checksum }, all.0))
    }

    /// Parses only the last record of `data`.
    pub(crate) fn last(mut data: &'a [u8]) -> Option<Self> {
        loop {
            let length = usize::try_from(Reader(data).i32().ok()?).ok().filter(|length| *length > 0)?;
            match data.get(length..)? {
                [] => return Some(Self::parse(data).ok()?.0),
                rest => data = rest,
            }
        }
    }

    /// Returns the body, verified and decompressed to at most `limit` bytes.
    pub(crate) fn body(&self, limit: usize) -> Result<Cow<'a, [u8]>, Malformed> {
        if self.flags & INNER_BATCH != 0 {
            return Err(Malformed("topics of type BatchCQ are not supported".to_owned()));
        }
        if checksum(self.body) != self.body_checksum {
            return Err(Malformed("the body does not match its checksum".to_owned()));
        }
        if self.flags & COMPRESSED == 0 {
            return Ok(Cow::Borrowed(self.body));
        }
        let inflated = match self.flags >> 8 & 0b111 {
            0 | 3 => inflate(ZlibDecoder::new(self.body), limit),
            1 => inflate(lz4_flex::frame::FrameDecoder::new(self.body), limit),
            2 => ruzstd::decoding::StreamingDecoder::new(self.body)
                .map_err(undecodable)
                .and_then(|it| inflate(it, limit)),
            codec => Err(Malformed(format!("unknown compression codec {codec}"))),
        };
        inflated.map(Cow::Owned)
    }
}

/// Brokers store the CRC-32 of a body as it was sent, without its highest bit.
fn checksum(body: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(body);
    crc.sum() & i32::MAX.cast_unsigned()
}

fn inflate(decoder: impl Read, limit: usize) -> Result<Vec<u8>, Malformed> {
    let mut body = Vec::new();
    decoder.take(limit as u64 + 1).read_to_end(&mut body).map_err(undecodable)?;
    if body.len() > limit {
        return Err(Malformed(format!(
            "the body exceeds {limit} bytes after decompression; raise `receive.message.max.bytes`"
        )));
    }
    Ok(body)
}

fn undecodable(error: impl std::fmt::Display) -> Malformed {
    Malformed(format!("the body cannot be decompressed: {error}"))
}

/// Compresses a body with zlib, the only codec that every client reads.
pub(crate) fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(5));
    encoder.write_all(body).and_then(|()| encoder.finish()).expect("writing to memory succeeds")
}

/// Appends a record to the body of a batch. The caller limits both parts to the range of their length fields.
#[expect(clippy::cast_possible_truncation, reason = "see above")]
pub(crate) fn append_to_batch(batch: &mut Vec<u8>, body: &[u8], properties: &str) {
    batch.put_u32((22 + body.len() + properties.len()) as u32);
    // The broker fills in the magic number and the checksum. The application's flag is unused.
    batch.put_bytes(0, 12);
    batch.put_u32(body.len() as u32);
    batch.put_slice(body);
    batch.put_u16(properties.len() as u16);
    batch.put_slice(properties.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(flags: i32, body: &[u8]) -> StoredRecord<'_> {
        let store_host = ([127, 0, 0, 1], 0).into();
        let body_checksum = checksum(body);
        StoredRecord {
            offset: 0,
            born_ms: 0,
            stored_ms: 0,
            store_host,
            properties: &[],
            flags,
            body,
            body_checksum,
        }
    }

    #[test]
    fn a_body_must_match_its_checksum() {
        // The check value of CRC-32 is 0xcbf43926.
        let stored = |body| StoredRecord { body_checksum: 0x4bf4_3926, ..record(0, body) };
        assert!(stored(b"123456789").body(MAX_INFLATED).is_ok());
        assert!(stored(b"923456789").body(MAX_INFLATED).unwrap_err().0.contains("checksum"));
    }

    #[test]
    fn every_codec_is_read() {
        let text = b"a body, a body, a body, a body";
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(text).unwrap();
        let zstd = ruzstd::encoding::compress_to_vec(&text[..], ruzstd::encoding::CompressionLevel::Fastest);
        for (codec, body) in [(0, compress(text)), (3, compress(text)), (1, lz4.finish().unwrap()), (2, zstd)]
        {
            assert_eq!(&*record(COMPRESSED | codec << 8, &body).body(MAX_INFLATED).unwrap(), text);
            assert!(record(COMPRESSED | codec << 8, b"not compressed").body(MAX_INFLATED).is_err());
        }
    }

    #[test]
    fn decompression_is_bounded() {
        assert_eq!(inflate(std::io::repeat(0).take(1000), 1000).unwrap().len(), 1000);
        assert!(inflate(std::io::repeat(0), 1000).unwrap_err().0.contains("receive.message.max.bytes"));
    }

    #[test]
    fn a_length_that_covers_nothing_is_an_error() {
        for length in [i32::MIN, -1, 0, 4, i32::MAX] {
            assert!(StoredRecord::parse(&[&length.to_be_bytes()[..], &[0; 200]].concat()).is_err());
        }
    }
}
