//! Builds the tree. `serde_json` checks the syntax and decodes strings; this module only follows the nesting.

use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Result};

use super::{Map, Value};

/// Bounds the recursion of parsing, writing and dropping a tree.
const MAX_DEPTH: usize = 128;

/// Parses a JSON object. A repeated field keeps its first position and its last value. Errors never quote the input.
pub(crate) fn parse_object(data: &[u8]) -> Result<Map> {
    let text = str::from_utf8(data).map_err(Error::custom)?;
    serde_json::from_str::<IgnoredAny>(text)?;
    let mut cursor = Cursor { text, offset: 0 };
    match cursor.value(0)? {
        Value::Object(fields) => Ok(fields),
        _ => Err(Error::custom("expected an object")),
    }
}

/// A position in a text whose syntax was checked already.
struct Cursor<'a> {
    text: &'a str,
    offset: usize,
}

impl Cursor<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        if depth >= MAX_DEPTH {
            return Err(Error::custom(format_args!("nested more than {MAX_DEPTH} levels deep")));
        }
        if self.consume(b'{') {
            let mut fields = Map::new();
            while !self.consume(b'}') {
                fields.insert(self.scalar()?, self.value(depth + 1)?);
            }
            return Ok(Value::Object(fields));
        }
        if self.consume(b'[') {
            let mut items = Vec::new();
            while !self.consume(b']') {
                items.push(self.value(depth + 1)?);
            }
            return Ok(Value::Array(items));
        }
        if self.peek() == Some(b'"') {
            return self.scalar().map(Value::String);
        }
        let start = self.offset;
        self.scalar::<IgnoredAny>()?;
        Ok(match &self.text[start..self.offset] {
            "null" => Value::Null,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            number => Value::Number(number.to_owned()),
        })
    }

    fn scalar<T: DeserializeOwned>(&mut self) -> Result<T> {
        let mut stream = Deserializer::from_str(&self.text[self.offset..]).into_iter();
        // The syntax check lets only unpaired surrogates through.
        let Some(Ok(scalar)) = stream.next() else {
            return Err(Error::custom(format_args!(
                "invalid \\u escape in the string at byte {}",
                self.offset
            )));
        };
        self.offset += stream.byte_offset();
        Ok(scalar)
    }

    /// Skips whitespace and separators, then consumes `bracket` if it is next.
    fn consume(&mut self, bracket: u8) -> bool {
        while self.peek().is_some_and(|byte| byte.is_ascii_whitespace() || matches!(byte, b',' | b':')) {
            self.offset += 1;
        }
        let is_next = self.peek() == Some(bracket);
        self.offset += usize::from(is_next);
        is_next
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};
    use serde_json::json;

    use super::*;

    fn rewrite(text: &str) -> Result<String> {
        parse_object(text.as_bytes()).map(|fields| Value::Object(fields).to_string())
    }

    #[test]
    fn field_order_and_number_literals_survive() {
        for text in [
            r#"{"z":{"y":[{"b":1,"a":2}],"x":{}},"a":[]}"#,
            r#"{"n":[123456789012345678901234567890,0.10,-0,1E5,1e999,-1.5e-999]}"#,
            r#"{"a":{"$serde_json::private::RawValue":"1"},"b":{"$serde_json::private::Number":"1"}}"#,
        ] {
            assert_eq!(rewrite(text).unwrap(), text);
        }
        assert_eq!(rewrite(r#"{"b":1,"a":2,"b":3}"#).unwrap(), r#"{"b":3,"a":2}"#);
    }

    #[test]
    fn malformed_json_is_an_error() {
        for text in
            ["", "[]", "{", "{,}", r#"{"a" 1}"#, r#"{"a":1,}"#, r#"{"a":01}"#, "{}{}", r#"{"a":"\ud800"}"#]
        {
            assert!(rewrite(text).is_err(), "{text}");
        }
        assert!(parse_object(b"{\"a\":\"\xff\"}").is_err());
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| format!(r#"{{"a":{}1{}}}"#, "[".repeat(depth), "]".repeat(depth));
        assert!(rewrite(&nested(126)).is_ok());
        assert!(rewrite(&nested(100_000)).unwrap_err().to_string().contains("128 levels"));
    }

    fn any_json() -> impl Strategy<Value = serde_json::Value> {
        let text = r#"[a",:\[\]{}\\ \n\x00é😀]{0,6}"#;
        let scalar = prop_oneof![
            any::<Option<bool>>().prop_map(|flag| json!(flag)),
            any::<i64>().prop_map(|number| json!(number)),
            any::<f64>().prop_map(|number| json!(number)),
            text.prop_map(|text| json!(text)),
        ];
        scalar.prop_recursive(4, 32, 4, move |inner| {
            prop_oneof![
                collection::vec(inner.clone(), 0..4).prop_map(|items| json!(items)),
                collection::btree_map(text, inner, 0..4).prop_map(|fields| json!(fields)),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_rewrite_matches_serde_json(value in any_json()) {
            let document = json!({ "value": value });
            for text in [format!("{document}"), format!("{document:#}")] {
                prop_assert_eq!(rewrite(&text).unwrap(), document.to_string());
            }
        }
    }
}
