//! Reads the ids of a client's topics from its debug log.
//!
//! Only `DescribeTopics` returns an id, and that call [can abort the process](super::write_access). However,
//! librdkafka logs each new id while it parses a metadata response, before it passes the response on.

use std::collections::HashMap;

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use parking_lot::Mutex;
use zms_core::consumer::commit_metadata::TopicId;

/// The latest id of each topic that a client has a handle for.
#[derive(Default)]
pub(super) struct TopicIds(Mutex<HashMap<String, Option<TopicId>>>);

impl TopicIds {
    pub(super) fn get(&self, topic: &str) -> Option<TopicId> {
        *self.0.lock().get(topic)?
    }

    pub(super) fn on_debug(&self, facility: &str, text: &str) {
        if facility == "METADATA"
            && let Some((topic, id)) = parse_change(text)
        {
            self.0.lock().insert(topic.to_owned(), TopicId::new(id));
        }
    }
}

fn parse_change(text: &str) -> Option<(&str, u128)> {
    let (start, ids) = text.split_once(" changed id from ")?;
    let bytes = STANDARD_NO_PAD.decode(ids.split_once(" to ")?.1).ok()?;
    Some((start.rsplit_once(' ')?.1, u128::from_be_bytes(bytes.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_id_is_parsed() {
        let line = "[thrd:main]: Topic a.b changed id from AAAAAAAAAAAAAAAAAAAAAA to /+AAAAAAAAAAAAAAAAAAAQ";
        assert_eq!(parse_change(line), Some(("a.b", 0xFFE << 116 | 1)));
        assert_eq!(parse_change("[thrd:main]: Topic a.b [0] Leader 1 Epoch 0"), None);
    }
}
