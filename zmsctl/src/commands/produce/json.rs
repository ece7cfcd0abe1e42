//! Parses the JSON lines that `consume`, `topic tail` and `dlq list` print.

use clap::Args;
use serde_json::{Map, Value};
use zms_sdk_client::Message;

/// The fields that describe where a message was read. They are accepted, but not sent.
const IGNORED: [&str; 4] = ["cluster", "topic", "offset", "deadLetter"];
/// A parsed value takes up to some hundred bytes. This is enough for a message with the most headers.
const MAX_VALUES: usize = 500_000;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct JsonArgs {
    /// With --input json: send to the partition in each line instead of partitioning by key.
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partition: bool,
    /// With --input json: send the timestamp in each line instead of the current time. Retention counts from it.
    #[arg(long)]
    pub(super) keep_timestamp: bool,
}

impl JsonArgs {
    /// Adds the content of a line to `message`. Unknown fields are refused, because a misspelt one would lose data.
    pub(super) fn parse(self, line: &[u8], mut message: Message) -> Result<Message, String> {
        if count_values(line) > MAX_VALUES {
            return Err(format!("more than {MAX_VALUES} JSON values"));
        }
        let mut object = match serde_json::from_slice(line) {
            Ok(Value::Object(object)) => object,
            Ok(_) => return Err("expected a JSON object".to_owned()),
            Err(error) => {
                let reason = error.to_string().replace(" at line 1 column ", " at column ");
                return Err(format!(
                    "invalid JSON: {reason} (each line must be one object, as `jq -c` prints it)"
                ));
            }
        };
        if let Some(payload) = take_required_bytes(&mut object, "payload")? {
            message = message.with_payload(payload);
        }
        if let Some(key) = take_bytes(&mut object, "key")? {
            message = message.key(key);
        }
        match object.remove("headers") {
            None | Some(Value::Null) => {}
            Some(Value::Array(headers)) => {
                for (number, header) in (1..).zip(headers) {
                    message =
                        add_header(message, header).map_err(|reason| format!("header {number}: {reason}"))?;
                }
            }
            Some(_) => return Err("headers must be an array of objects with a name and a value".to_owned()),
        }
        let (partition, timestamp) = (object.remove("partition"), object.remove("timestamp"));
        if self.keep_partition {
            let partition = partition.and_then(|it| i32::try_from(it.as_u64()?).ok());
            message = message.partition(partition.ok_or("--keep-partition needs a partition of 0 or more")?);
        }
        // `consume` prints null for a record without a timestamp.
        if self.keep_timestamp && timestamp != Some(Value::Null) {
            let timestamp = timestamp.and_then(|it| it.as_i64()).filter(|millis| *millis > 0);
            message = message.timestamp_ms(timestamp.ok_or("--keep-timestamp needs a timestamp above 0")?);
        }
        object.retain(|name, _| !IGNORED.contains(&name.as_str()));
        refuse_rest(&object).map(|()| message)
    }
}

/// Counts the commas and the opening brackets outside of strings.
fn count_values(line: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut count) = (line.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn add_header(message: Message, header: Value) -> Result<Message, String> {
    let Value::Object(mut object) = header else { return Err("expected an object".to_owned()) };
    let Some(Value::String(name)) = object.remove("name") else {
        return Err("name must be a string".to_owned());
    };
    let value = take_required_bytes(&mut object, "value")?;
    refuse_rest(&object)?;
    Ok(match value {
        Some(value) => message.header(name, value),
        None => message.null_header(name),
    })
}

/// Like [`take_bytes`], but null must be explicit. A tombstone deletes its key.
fn take_required_bytes(object: &mut Map<String, Value>, name: &str) -> Result<Option<Vec<u8>>, String> {
    if !object.contains_key(name) && !object.contains_key(&format!("{name}Hex")) {
        return Err(format!("{name} or {name}Hex is missing (write \"{name}\":null for none)"));
    }
    take_bytes(object, name)
}

/// Removes the field `name`, which is text or null, or the field `<name>Hex`.
fn take_bytes(object: &mut Map<String, Value>, name: &str) -> Result<Option<Vec<u8>>, String> {
    match (object.remove(name), object.remove(&format!("{name}Hex"))) {
        (None | Some(Value::Null), None) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(text.into_bytes())),
        (Some(_), None) => {
            Err(format!("{name} must be a string or null (jq's `tojson` turns a value into a string)"))
        }
        (None, Some(digits)) => {
            let bytes = digits.as_str().and_then(|digits| hex::decode(digits).ok());
            bytes.map(Some).ok_or_else(|| {
                format!("{name}Hex must be a string with two hexadecimal digits for each byte")
            })
        }
        (Some(_), Some(_)) => Err(format!("{name} and {name}Hex exclude each other")),
    }
}

fn refuse_rest(object: &Map<String, Value>) -> Result<(), String> {
    object.keys().next().map_or(Ok(()), |name| Err(format!("unknown field {name:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: JsonArgs, line: &str) -> Result<Message, String> {
        args.parse(line.as_bytes(), Message::default())
    }

    #[test]
    fn the_location_and_the_time_are_used_only_on_request() {
        let line = r#"{"topic":"t","partition":3,"offset":1,"timestamp":7,"keyHex":"Ff00","payload":null}"#;
        let message = Message::tombstone(vec![0xff, 0]);
        assert_eq!(parse(JsonArgs::default(), line), Ok(message.clone()));
        let keep = JsonArgs { keep_partition: true, keep_timestamp: true };
        assert_eq!(parse(keep, line), Ok(message.partition(3).timestamp_ms(7)));
        assert!(parse(keep, r#"{"payload":""}"#).unwrap_err().contains("needs a partition"));
    }

    #[test]
    fn the_limit_on_values_does_not_count_a_payload() {
        let many = r#"\",["#.repeat(MAX_VALUES);
        assert!(parse(JsonArgs::default(), &format!(r#"{{"payload":"{many}"}}"#)).is_ok());
        let error = parse(JsonArgs::default(), &format!("[{}0]", "0,".repeat(MAX_VALUES))).unwrap_err();
        assert_eq!(error, "more than 500000 JSON values");
    }

    #[test]
    fn a_line_that_would_lose_data_is_refused() {
        for (line, reason) in [
            ("{", "invalid JSON: EOF while parsing an object at column 1"),
            (r#"{"payload":""} {"payload":""}"#, "trailing characters"),
            ("[]", "expected a JSON object"),
            (r#"{"key":"k","value":"v"}"#, "payload or payloadHex is missing"),
            (r#"{"payload":{"total":1}}"#, "payload must be a string"),
            (r#"{"payload":"a","payloadHex":"62"}"#, "exclude each other"),
            (r#"{"payloadHex":"f"}"#, "two hexadecimal digits"),
            (r#"{"payloadHex":"+f"}"#, "two hexadecimal digits"),
            (r#"{"payload":"","header":[]}"#, "unknown field \"header\""),
            (r#"{"payload":"","headers":{"a":"b"}}"#, "must be an array"),
            (r#"{"payload":"","headers":[{"name":"a","value":null},{"name":"b"}]}"#, "header 2: value or"),
        ] {
            let error = parse(JsonArgs::default(), line).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
