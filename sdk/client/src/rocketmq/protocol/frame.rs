//! A frame: its length, the header's format and length, the header, and the body.

use std::{borrow::Cow, collections::BTreeMap, str::FromStr};

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Malformed, Reader, release::Release};

/// The largest frame that a server accepts by default, and that this client reads.
pub(crate) const MAX_FRAME: usize = 16 << 20;
/// A header has at most two property lists of 32 KiB, and a stack trace.
const MAX_HEADER: usize = 1 << 20;

/// Release 4.1.0, which every later server accepts.
const VERSION: i32 = 232;
/// Release 4.1.0 closes the connection for a language that it does not know, such as `RUST`.
const LANGUAGE: &str = "OTHER";

const RESPONSE: i32 = 1;
const ONE_WAY: i32 = 2;

/// A frame to send.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) code: i32,
    pub(crate) fields: BTreeMap<&'static str, String>,
    pub(crate) body: Bytes,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OutgoingHeader<'a> {
    code: i32,
    language: &'static str,
    version: i32,
    opaque: i32,
    flag: i32,
    /// From release 5.3.4, a broker that finds an empty map logs an error for each field that it expects.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    ext_fields: &'a BTreeMap<&'static str, String>,
}

impl Request {
    pub(crate) fn new(code: i32) -> Self {
        Self { code, fields: BTreeMap::new(), body: Bytes::new() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "callers pass numbers and references")]
    pub(crate) fn field(mut self, name: &'static str, value: impl ToString) -> Self {
        self.fields.insert(name, value.to_string());
        self
    }

    pub(crate) fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Encodes everything that precedes the body. `opaque` pairs a request with its response.
    pub(crate) fn encode_head(&self, opaque: i32, is_response: bool) -> Vec<u8> {
        let (code, flag, ext_fields) = (self.code, if is_response { RESPONSE } else { 0 }, &self.fields);
        let header = OutgoingHeader { code, language: LANGUAGE, version: VERSION, opaque, flag, ext_fields };
        let mut head = Vec::with_capacity(512);
        head.put_u64(0);
        serde_json::to_writer(&mut head, &header).expect("strings and numbers serialize");
        let lengths = [head.len() - 4 + self.body.len(), head.len() - 8];
        for (field, length) in head.chunks_mut(4).zip(lengths) {
            field.copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        }
        head
    }
}

/// A received frame: a response, or a request from a broker.
#[derive(Debug, Deserialize)]
pub(crate) struct Frame {
    /// This has no default, because 0 means success.
    pub(crate) code: i32,
    #[serde(default, rename = "version")]
    pub(crate) release: Release,
    pub(crate) opaque: i32,
    #[serde(default)]
    flag: i32,
    remark: Option<String>,
    #[serde(rename = "extFields")]
    fields: Option<BTreeMap<String, Value>>,
    #[serde(skip)]
    pub(crate) body: Bytes,
}

impl Frame {
    /// Decodes a frame without its leading length.
    pub(crate) fn decode(data: &Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(data);
        let [format] = reader.array()?;
        let header = reader.prefixed::<3>()?;
        let frame = match format {
            _ if header.len() > MAX_HEADER => return Err(Malformed("the header is too large".to_owned())),
            0 => super::json::parse_strictly(header)?,
            1 => Self::decode_binary(Reader(header))?,
            _ => return Err(Malformed(format!("unknown header format {format}"))),
        };
        Ok(Self { body: data.slice_ref(reader.0), ..frame })
    }

    fn decode_binary(mut header: Reader<'_>) -> Result<Self, Malformed> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let code = i16::from_be_bytes(header.array()?).into();
        let [_language] = header.array()?;
        let release = Some(i32::from(i16::from_be_bytes(header.array()?))).into();
        let (opaque, flag, remark) = (header.i32()?, header.i32()?, text(header.prefixed::<4>()?));
        let (mut rest, mut fields) = (Reader(header.prefixed::<4>()?), BTreeMap::new());
        while !rest.0.is_empty() {
            fields.insert(text(rest.prefixed::<2>()?), Value::String(text(rest.prefixed::<4>()?)));
        }
        Ok(Self {
            code,
            release,
            opaque,
            flag,
            remark: Some(remark),
            fields: Some(fields),
            body: Bytes::new(),
        })
    }

    pub(crate) fn is_response(&self) -> bool {
        self.flag & RESPONSE != 0
    }

    pub(crate) fn expects_response(&self) -> bool {
        self.flag & (RESPONSE | ONE_WAY) == 0
    }

    /// Returns the server's explanation of the code.
    pub(crate) fn remark(&self) -> &str {
        self.remark.as_deref().unwrap_or_default()
    }

    /// Returns the start of the remark as one line, for an error message.
    pub(crate) fn summary(&self) -> Cow<'_, str> {
        const MAX_CHARS: usize = 300;
        let line = self.remark().split(char::is_control).next().unwrap_or_default();
        line.char_indices().nth(MAX_CHARS).map_or(line.into(), |(end, _)| format!("{}…", &line[..end]).into())
    }

    pub(crate) fn field<T: FromStr>(&self, name: &str) -> Result<T, Malformed> {
        let value = self.fields.as_ref().and_then(|fields| super::json::scalar(fields.get(name)?));
        value.ok_or_else(|| Malformed(format!("the field {name} is missing or invalid")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_decodes_to_its_fields() {
        let request = Request::new(310).field("i", "KEYS\u{1}ü\u{2}").field("e", 3).body("payload");
        let data = Bytes::from([request.encode_head(7, false), request.body.to_vec()].concat());
        assert_eq!(data[..4], u32::try_from(data.len() - 4).unwrap().to_be_bytes());
        let frame = Frame::decode(&data.slice(4..)).unwrap();
        assert_eq!((frame.code, frame.opaque, frame.expects_response()), (310, 7, true));
        assert_eq!((frame.field("e"), frame.field("i")), (Ok(3), Ok("KEYS\u{1}ü\u{2}".to_owned())));
        assert_eq!(frame.body, "payload");
    }

    fn with_header(header: &str) -> Result<Frame, Malformed> {
        let length = u32::try_from(header.len()).unwrap().to_be_bytes();
        Frame::decode(&[&length, header.as_bytes()].concat().into())
    }

    #[test]
    fn a_header_needs_only_its_code_and_its_number() {
        let odd = r#""version":null,"remark":null,"new":[{}],"extFields":{"a":7,"b":null,"c":{"d":[]}}"#;
        let frame = with_header(&format!(r#"{{"code":0,"opaque":3,{odd}}}"#)).unwrap();
        assert_eq!((frame.field("a"), frame.field::<String>("b").ok()), (Ok(7), None));
        assert!(frame.release.may_be_in(1..2) && !frame.release.is_in(..));
        assert!(with_header(r#"{"code":0,"opaque":3}"#).is_ok());
        assert!(with_header(r#"{"opaque":3,"flag":1}"#).is_err());
        assert!(with_header(r#"{"code":0,"flag":1}"#).is_err());
    }

    #[test]
    fn a_binary_header_decodes_and_every_truncation_fails() {
        let data = Bytes::from_static(
            b"\x01\0\0\x1f\0\x11\0\0\xe8\0\0\0\x09\0\0\0\x01\0\0\0\x02no\0\0\0\x08\0\x01k\0\0\0\x015",
        );
        let frame = Frame::decode(&data).unwrap();
        assert_eq!((frame.code, frame.opaque, frame.remark(), frame.field("k")), (17, 9, "no", Ok(5)));
        assert!(frame.is_response());
        for length in 0..data.len() {
            assert!(Frame::decode(&data.slice(..length)).is_err(), "{length}");
        }
    }
}
