//! Headers of consumed messages, borrowed from their batch.

use std::{fmt, ops::Range, slice};

use bytes::Bytes;

use crate::message::{Header, ID_HEADER};

/// A header of a consumed message.
///
/// Use [`Header`]`::from` to get an owned copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeaderRef<'a> {
    /// The name. Invalid UTF-8 is replaced with U+FFFD.
    pub name: &'a str,
    /// The value. A null value is distinct from an empty one.
    pub value: Option<&'a [u8]>,
}

impl From<HeaderRef<'_>> for Header {
    fn from(header: HeaderRef<'_>) -> Self {
        Self { name: header.name.to_owned(), value: header.value.map(Bytes::copy_from_slice) }
    }
}

/// The headers of a consumed message, in order. Names may repeat.
///
/// ```
/// # fn handle(delivery: &zms_sdk::Delivery) {
/// for header in delivery.headers() {
///     println!("{} has {} bytes", header.name, header.value.unwrap_or_default().len());
/// }
/// # }
/// ```
#[derive(Clone, Copy, Default)]
pub struct Headers<'a> {
    table: Option<&'a HeaderTable>,
    entries: &'a [Entry],
    hides_id: bool,
}

impl<'a> Headers<'a> {
    /// Returns the number of headers.
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// Returns `true` if there are no headers.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns the last header with the given name.
    pub fn last(&self, name: &str) -> Option<HeaderRef<'a>> {
        self.iter().rev().find(|header| header.name == name)
    }

    /// Returns an iterator over the headers.
    pub fn iter(&self) -> HeadersIter<'a> {
        HeadersIter { table: self.table, entries: self.entries.iter(), hides_id: self.hides_id }
    }

    /// Leaves out the header that holds the message's id.
    pub(crate) fn without_id(self) -> Self {
        Self { hides_id: true, ..self }
    }

    /// Returns the total size of names and values in bytes.
    pub(crate) fn size(&self) -> usize {
        self.iter().map(|header| header.name.len() + header.value.map_or(0, <[u8]>::len)).sum()
    }
}

impl fmt::Debug for Headers<'_> {
    /// Omits the values, which may be sensitive.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|header| header.name)).finish()
    }
}

impl<'a> IntoIterator for Headers<'a> {
    type Item = HeaderRef<'a>;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &Headers<'a> {
    type Item = HeaderRef<'a>;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

/// An iterator over [`Headers`].
#[derive(Debug, Clone)]
pub struct HeadersIter<'a> {
    table: Option<&'a HeaderTable>,
    entries: slice::Iter<'a, Entry>,
    hides_id: bool,
}

impl<'a> HeadersIter<'a> {
    /// Returns the function that reads an entry, unless that is hidden.
    fn reader(&self) -> impl Fn(&'a Entry) -> Option<HeaderRef<'a>> + use<'a> {
        let (table, hides_id) = (self.table, self.hides_id);
        move |entry| Some(table?.header(entry)).filter(|header| !hides_id || header.name != ID_HEADER)
    }
}

impl<'a> Iterator for HeadersIter<'a> {
    type Item = HeaderRef<'a>;

    fn next(&mut self) -> Option<HeaderRef<'a>> {
        let read = self.reader();
        self.entries.find_map(read)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let count = if self.hides_id {
            self.entries.clone().filter_map(self.reader()).count()
        } else {
            self.entries.len()
        };
        (count, Some(count))
    }
}

impl DoubleEndedIterator for HeadersIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let read = self.reader();
        self.entries.by_ref().rev().find_map(read)
    }
}

impl ExactSizeIterator for HeadersIter<'_> {}

/// Storage for the headers of a batch. Does not allocate while empty.
#[derive(Debug, Default)]
pub(crate) struct HeaderTable {
    names: String,
    values: Vec<u8>,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    name: Range<usize>,
    value: Option<Range<usize>>,
}

impl HeaderTable {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the total size of names and values in bytes.
    pub(crate) fn size(&self) -> usize {
        self.names.len() + self.values.len()
    }

    pub(crate) fn push(&mut self, name: &str, value: Option<&[u8]>) {
        let start = self.names.len();
        self.names.push_str(name);
        let value = value.map(|value| {
            let start = self.values.len();
            self.values.extend_from_slice(value);
            start..self.values.len()
        });
        self.entries.push(Entry { name: start..self.names.len(), value });
    }

    /// Returns the headers of one message, given their index range.
    pub(crate) fn part(&self, range: Range<usize>) -> Headers<'_> {
        Headers { table: Some(self), entries: &self.entries[range], hides_id: false }
    }

    fn header(&self, entry: &Entry) -> HeaderRef<'_> {
        let value = entry.value.clone().map(|range| &self.values[range]);
        HeaderRef { name: &self.names[entry.name.clone()], value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_names_and_absent_values_keep_their_order() {
        let mut table = HeaderTable::default();
        table.push("another message's", Some(b"x"));
        for (name, value) in [("a", Some(&b"1"[..])), ("b", None), ("a", Some(b"")), ("", Some(b"2"))] {
            table.push(name, value);
        }
        let headers = table.part(1..5);
        let seen: Vec<_> = headers.iter().map(|header| (header.name, header.value)).collect();
        assert_eq!(seen, [("a", Some(&b"1"[..])), ("b", None), ("a", Some(b"")), ("", Some(b"2"))]);
        assert_eq!(headers.last("a").unwrap().value, Some(&b""[..]));
        assert_eq!(headers.last("b").unwrap().value, None);
        assert_eq!(headers.last("another message's"), None);
        assert_eq!((headers.len(), headers.size()), (4, 5));
    }

    #[test]
    fn default_headers_are_empty() {
        let headers = Headers::default();
        assert!(headers.is_empty());
        assert_eq!(headers.iter().next(), None);
        assert!(HeaderTable::default().part(0..0).is_empty());
    }

    #[test]
    fn debug_omits_values() {
        let mut table = HeaderTable::default();
        table.push("token", Some(b"secret"));
        assert_eq!(format!("{:?}", table.part(0..1)), r#"["token"]"#);
    }
}
