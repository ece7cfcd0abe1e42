//! Finds a field in the bytes of a Kafka response.

use std::ops::Range;

use super::schema::{Field, Schema};

/// This response's header has no tagged fields, because a client reads it before it knows the versions.
const API_VERSIONS: i16 = 18;

/// Returns every position of the integer field at `path`. `response` begins after the correlation id.
///
/// Returns `None` unless the schema accounts for every byte. Tagged fields are not searched.
pub(super) fn find(
    path: &[&str],
    response: &[u8],
    version: i16,
    schema: &Schema,
) -> Option<Vec<Range<usize>>> {
    let is_flexible = schema.flexible_versions.contains(version);
    let mut finder = FieldFinder { schema, version, is_flexible, response, position: 0, found: Vec::new() };
    if schema.api_key != API_VERSIONS {
        finder.tagged_fields()?;
    }
    finder.structure(&schema.fields, Some(path))?;
    (finder.position == response.len()).then_some(finder.found)
}

struct FieldFinder<'a> {
    schema: &'a Schema,
    version: i16,
    is_flexible: bool,
    response: &'a [u8],
    position: usize,
    found: Vec<Range<usize>>,
}

impl FieldFinder<'_> {
    /// `path` leads from this structure to the wanted field, and is `None` if that lies elsewhere.
    fn structure(&mut self, fields: &[Field], path: Option<&[&str]>) -> Option<()> {
        let version = self.version;
        for field in fields.iter().filter(|it| it.versions.contains(version) && it.tag.is_none()) {
            let path = path.and_then(|path| path.strip_prefix(&[field.name.as_str()]));
            let count = if field.kind.starts_with("[]") { self.length(4)? } else { 1 };
            for _ in 0..count {
                let start = self.position;
                self.value(field, path)?;
                if path.is_some_and(<[_]>::is_empty) {
                    self.found.push(start..self.position);
                }
            }
        }
        self.tagged_fields()
    }

    fn value(&mut self, field: &Field, path: Option<&[&str]>) -> Option<()> {
        let size = match field.kind.trim_start_matches("[]") {
            "bool" | "int8" => 1,
            "int16" | "uint16" => 2,
            "int32" => 4,
            "int64" | "float64" => 8,
            "uuid" => 16,
            "string" => self.length(2)?,
            "bytes" | "records" => self.length(4)?,
            name => {
                let has_null_marker = name == field.kind && field.nullable_versions.contains(self.version);
                if has_null_marker && self.length_of_width(1)? == 0 {
                    return Some(());
                }
                let common = self.schema.common_structs.iter().find(|it| it.name == name);
                return self.structure(&common.unwrap_or(field).fields, path);
            }
        };
        self.take(size).map(drop)
    }

    fn tagged_fields(&mut self) -> Option<()> {
        let count = if self.is_flexible { self.varint()? } else { 0 };
        for _ in 0..count {
            let _tag = self.varint()?;
            let size = self.varint()?;
            self.take(size)?;
        }
        Some(())
    }

    /// Reads a length that has `width` bytes unless it is compact. Null counts as 0.
    fn length(&mut self, width: usize) -> Option<usize> {
        if self.is_flexible { Some(self.varint()?.saturating_sub(1)) } else { self.length_of_width(width) }
    }

    fn length_of_width(&mut self, width: usize) -> Option<usize> {
        let bytes = self.take(width)?;
        let is_null = bytes[0].cast_signed() < 0;
        Some(if is_null { 0 } else { bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)) })
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let byte = self.take(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn take(&mut self, size: usize) -> Option<&[u8]> {
        self.position += size;
        self.response.get(self.position - size..self.position)
    }
}
