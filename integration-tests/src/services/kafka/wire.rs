//! Sends requests for which librdkafka has no call.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use crate::wait::TIMEOUT;

pub(super) fn request(address: &str, api_key: i16, version: i16, body: &[u8]) -> io::Result<Vec<u8>> {
    let version = version.to_be_bytes();
    let correlation_id = 1_i32.to_be_bytes();
    let request = [&api_key.to_be_bytes()[..], &version, &correlation_id, &string("harness"), body].concat();
    let mut length = u32::try_from(request.len()).map_err(io::Error::other)?.to_be_bytes();
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[&length[..], &request].concat())?;
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response)?;
    Ok(response)
}

pub(super) fn string(text: &str) -> Vec<u8> {
    let length = i16::try_from(text.len()).expect("a name is shorter than 32 KiB");
    [&length.to_be_bytes()[..], text.as_bytes()].concat()
}
