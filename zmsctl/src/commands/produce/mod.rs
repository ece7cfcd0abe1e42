//! `zmsctl produce`: sends messages through the SDK.

mod input;
mod json;
mod line;

use std::{
    collections::VecDeque,
    io::{self, IsTerminal},
};

use clap::Args;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use zms_sdk_client::{Message, Producer, Receipt, SendError, TopicName, producer::SendOutcome};

use self::{input::Input, json::JsonArgs};
use crate::{
    args::parse_key_value,
    context::{Context, Output},
    error::CommandError,
    output::{
        message::{location, receipt_json},
        print::{self, StdoutError, note},
        view::View,
    },
    signal::Interrupt,
    text::plural,
};

pub(crate) const ABOUT: &str = "\
Prints cluster/partition@offset for each message in send order, or one JSON object per line with --output json.
Stops at the first message that is not acknowledged, waits for the sends in flight, and reports which were stored.
Ctrl-C and SIGTERM are failures, because input remains unsent, unless stdin is a terminal.

Blank lines and UTF-8 byte order marks in stdin are skipped, and UTF-16 is refused, unless --verbatim is given.

With --input json each line is an object as `consume`, `topic tail` and `dlq list` print it with --output json. Its key,
payload and headers are sent byte for byte.

Examples:
  zmsctl produce orders 'hello'
  zmsctl produce orders --key 42 --header trace=7f '{\"total\":12}'
  zmsctl produce orders --key 42 --null                      # a tombstone
  seq 1000 | zmsctl produce orders -                         # each line is a message
  zmsctl produce orders --key-separator < keys-and-values    # key<TAB>value
  zmsctl produce orders --key-separator=: < keys-and-values  # key:value
  zmsctl produce orders --input json < messages.jsonl        # {\"key\":\"42\",\"payload\":\"hello\"}
";

/// The maximum number of sends in flight.
const MAX_IN_FLIGHT: usize = 1_000;

#[derive(Debug, Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ProduceArgs {
    /// The topic.
    topic: TopicName,
    /// The payload. If it is omitted or -, each line of stdin is a message. Put -- before a payload that starts with -.
    #[arg(conflicts_with = "null", allow_negative_numbers = true)]
    message: Option<String>,
    /// The key of all messages.
    #[arg(long)]
    key: Option<String>,
    /// A header for all messages. Repeatable.
    #[arg(long, value_parser = parse_key_value, value_name = "NAME=VALUE")]
    header: Vec<(String, String)>,
    /// Send to this partition instead of partitioning by key.
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Have RocketMQ deliver the messages later: 1 to 4 are 1s, 5s, 10s and 30s, 5 to 14 are 1m to 10m, then 20m, 30m, 1h, 2h.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=18), value_name = "LEVEL")]
    delay_level: Option<u8>,
    /// Send a null payload: a tombstone, which deletes its key on a compacted topic.
    #[arg(long)]
    null: bool,
    /// Send the message this many times.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Split each line of stdin into key and payload at this separator. The default is a tab, also written \t.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "\t", value_name = "TEXT")]
    #[arg(conflicts_with_all = ["key", "null"])]
    key_separator: Option<String>,
    /// Send every line of stdin unchanged: keep blank lines and byte order marks, and do not check the encoding.
    #[arg(long, conflicts_with = "null")]
    verbatim: bool,
    /// The format of the lines of stdin.
    #[arg(long, value_enum, default_value_t)]
    input: InputFormat,
    #[command(flatten)]
    json: JsonArgs,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
enum InputFormat {
    /// Each line is a payload.
    #[default]
    Text,
    /// Each line is an object with a key, a payload and headers.
    Json,
}

impl ProduceArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        self.check()?;
        let mut interrupt = Interrupt::install()?;
        let zms = context.zms().await?;
        let sent = match zms.producer(self.topic.as_str()).await {
            Ok(producer) => self.send(&producer, context.output(), &mut interrupt).await,
            Err(error) => Err(error.into()),
        };
        // Every send has completed, so a timeout here loses nothing.
        let _ = zms.close(context.timeout()).await;
        sent.map(|()| View::Printed)
    }

    fn reads_stdin(&self) -> bool {
        !self.null && self.message.as_deref().is_none_or(|message| message == "-")
    }

    fn check(&self) -> Result<(), CommandError> {
        let invalid = |reason: &str| Err(CommandError::Usage(reason.to_owned()));
        if self.reads_stdin() && self.count != 1 {
            return invalid("--count needs a message argument; lines of stdin are sent once each");
        }
        if !self.reads_stdin() && self.key_separator.is_some() {
            return invalid(
                "--key-separator is for lines of stdin, and its value follows an equals sign (--key-separator=:); use --key \
                 with a message argument",
            );
        }
        if self.input == InputFormat::Text && (self.json.keep_partition || self.json.keep_timestamp) {
            return invalid("--keep-partition and --keep-timestamp need --input json");
        }
        let has_text_option = self.key.is_some() || self.key_separator.is_some() || self.verbatim;
        if self.input == InputFormat::Json && (!self.reads_stdin() || has_text_option) {
            return invalid(
                "--input json reads whole messages from stdin, so it excludes a message argument, --null, --key, \
                 --key-separator and --verbatim",
            );
        }
        if self.key_separator.as_deref() == Some("") {
            return invalid("--key-separator is empty");
        }
        Ok(())
    }

    /// Returns a message with the key, partition and headers that all messages share.
    fn template(&self) -> Message {
        let mut message = Message::default().delay_level(self.delay_level.unwrap_or(0));
        if let Some(key) = &self.key {
            message = message.key(key.clone());
        }
        if let Some(partition) = self.partition {
            message = message.partition(partition);
        }
        self.header.iter().fold(message, |message, (name, value)| message.header(name, value.clone()))
    }

    async fn send(
        &self,
        producer: &Producer,
        output: Output,
        interrupt: &mut Interrupt,
    ) -> Result<(), CommandError> {
        let is_interactive = self.reads_stdin() && io::stdin().is_terminal();
        if is_interactive {
            note("each line is a message; end with Ctrl-D");
        }
        let mut input = Input::new(self);
        let mut receipts = Receipts { output, ..Receipts::default() };
        let (mut ended, mut is_incomplete) = (None, false);
        while ended.is_none() || !receipts.pending.is_empty() {
            tokio::select! {
                biased;
                () = interrupt.received(), if ended.is_none() => {
                    is_incomplete = !is_interactive;
                    ended = Some(Ok(()));
                }
                () = receipts.next(), if !receipts.pending.is_empty() => {
                    if receipts.failure.is_some() {
                        ended.get_or_insert(Ok(()));
                    }
                }
                next = input.next(), if ended.is_none() && receipts.pending.len() < MAX_IN_FLIGHT => match next {
                    Ok(Some(message)) => receipts.send(producer, message).await,
                    Ok(None) => ended = Some(Ok(())),
                    Err(failure) => ended = Some(Err(failure)),
                },
            }
        }
        input.note_skipped();
        receipts.outcome()?;
        if is_incomplete {
            return Err(receipts.interrupted());
        }
        ended.unwrap_or(Ok(()))
    }
}

/// Collects and prints send results in send order.
#[derive(Default)]
struct Receipts {
    output: Output,
    pending: VecDeque<oneshot::Receiver<Result<Receipt, SendError>>>,
    acknowledged: u64,
    failed: u64,
    /// The number and error of the first failed message. All earlier ones were acknowledged.
    failure: Option<(u64, String)>,
    /// Set once stdout has failed. Sending continues.
    write_error: Option<StdoutError>,
}

impl Receipts {
    async fn send(&mut self, producer: &Producer, message: Message) {
        let (result, receipt) = oneshot::channel();
        self.pending.push_back(receipt);
        producer.send_with(message, move |sent| drop(result.send(sent))).await;
    }

    /// Waits for the oldest result. Cancel safe.
    async fn next(&mut self) {
        let Some(oldest) = self.pending.front_mut() else { return };
        let result = oldest.await;
        self.pending.pop_front();
        match result {
            Ok(Ok(receipt)) => self.on_receipt(&receipt),
            Ok(Err(error)) => self.on_error(&error),
            Err(_) => self.not_acknowledged("the client was closed".to_owned()),
        }
    }

    fn on_receipt(&mut self, receipt: &Receipt) {
        self.acknowledged += 1;
        self.print(|| location(receipt), || receipt_json(receipt));
    }

    fn on_error(&mut self, error: &SendError) {
        let arrived = match error.outcome() {
            SendOutcome::Unknown => "unknown",
            SendOutcome::NotSent => "no",
        };
        if self.output == Output::Json {
            self.print(String::new, || json!({ "error": error.to_string(), "arrived": arrived }));
        }
        self.not_acknowledged(error.to_string());
    }

    fn not_acknowledged(&mut self, reason: String) {
        self.failed += 1;
        let number = self.acknowledged + self.failed;
        self.failure.get_or_insert((number, reason));
    }

    fn print(&mut self, text: impl FnOnce() -> String, value: impl FnOnce() -> Value) {
        if self.write_error.is_none() {
            self.write_error = print::line(self.output, text, value).err();
        }
    }

    fn outcome(&self) -> Result<(), CommandError> {
        let Some((number, reason)) = &self.failure else {
            return self.write_error.as_ref().map_or(Ok(()), StdoutError::outcome);
        };
        if self.acknowledged + self.failed == 1 {
            let what = "message 1 was not acknowledged; nothing after it was sent";
            return Err(CommandError::NotAcknowledged(format!("{what}: {reason}")));
        }
        let which = match self.failed - 1 {
            0 => format!("message {number} was"),
            more => format!("message {number} and {more} after it were"),
        };
        let (last, before) = (self.acknowledged + self.failed, number - 1);
        let after = self.acknowledged - before;
        Err(CommandError::NotAcknowledged(format!(
            "{which} not acknowledged, {before} before it and {after} after it were; nothing after message {last} \
             was sent: {reason}"
        )))
    }

    fn interrupted(&self) -> CommandError {
        let acknowledged = plural(self.acknowledged, "message");
        CommandError::NotAcknowledged(format!(
            "interrupted; {acknowledged} acknowledged, the rest was not sent"
        ))
    }
}
