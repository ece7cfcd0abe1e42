//! The wire formats of `RocketMQ`'s remoting protocol, without I/O. The fuzz target `rocketmq` compiles this module too.

pub(crate) mod code;
pub(crate) mod frame;
pub(crate) mod json;
pub(crate) mod properties;
pub(crate) mod record;
pub(crate) mod release;

/// Data that does not have the expected format.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Malformed(pub(crate) String);

/// Reads big-endian fields from the front of a buffer.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or_else(truncated)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    fn i32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a field whose length is in the `N` bytes before it.
    fn prefixed<const N: usize>(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.array::<N>()?.into_iter().fold(0, |sum, byte| sum << 8 | usize::from(byte));
        self.bytes(length)
    }
}

#[cold]
fn truncated() -> Malformed {
    Malformed("a field exceeds the data".to_owned())
}
