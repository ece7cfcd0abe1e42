//! Errors that librdkafka delivers in a partition's queue, in place of a message.

use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::{failure, kind_of},
        ffi::{ErrorCode, MessageRef},
    },
};

pub(super) struct FetchError {
    partition: i32,
    pub(super) offset: i64,
    code: ErrorCode,
    text: String,
}

impl FetchError {
    pub(super) fn of(message: MessageRef<'_>) -> Option<Self> {
        let code = message.error()?;
        Some(Self {
            partition: message.partition(),
            offset: message.offset(),
            code,
            text: message.error_text(),
        })
    }

    /// Whether librdkafka continues after the batch. It does for a wrong checksum, an unknown format version
    /// or unreadable headers, while it fetches a batch again that it could not decompress.
    pub(super) fn skips_batch(&self) -> bool {
        self.is_undecodable() && !self.text.starts_with("Decompression")
    }

    pub(super) fn describe(&self, topic: &str) -> EngineError {
        let Self { partition, offset, code, text } = self;
        if !self.is_undecodable() {
            return failure(kind_of(*code), format!("topic {topic}, partition {partition}: {code}: {text}"));
        }
        let hint = match (*code, text.contains("(codec 0x4)")) {
            (ErrorCode::NOT_IMPLEMENTED, true) => "; rebuild with the cargo feature `zstd`",
            // librdkafka triples its buffer until the batch fits, and reports the limit as corrupt data.
            (ErrorCode::BAD_COMPRESSION, true) => {
                "; if the batch is valid, raise `receive.message.max.bytes` to three times its uncompressed size"
            }
            _ => "",
        };
        let reason =
            format!("cannot decode topic {topic}, partition {partition} at offset {offset}: {text}{hint}");
        failure(FailureKind::Undecodable, reason)
    }

    pub(super) fn is_undecodable(&self) -> bool {
        self.offset >= 0
            && matches!(
                self.code,
                ErrorCode::NOT_IMPLEMENTED | ErrorCode::BAD_COMPRESSION | ErrorCode::BAD_MESSAGE
            )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_feature_is_named_only_when_the_codec_is_missing() {
        let names_it = |code, codec| {
            let text = format!("Decompression (codec {codec}) of message at 9 of 40 bytes failed");
            FetchError { partition: 2, offset: 9, code, text }
                .describe("orders")
                .reason
                .contains("feature `zstd`")
        };
        assert!(names_it(ErrorCode::NOT_IMPLEMENTED, "0x4"));
        assert!(!names_it(ErrorCode::NOT_IMPLEMENTED, "0x5"));
        assert!(!names_it(ErrorCode::BAD_COMPRESSION, "0x4"));
    }
}
