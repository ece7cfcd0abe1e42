//! Compares the result of each send with the brokers' logs.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use zms_sdk::producer::SendOutcome;
use zms_sdk::{Receipt, SendError};

use super::{Position, Violations};

/// What the result of a send says about its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The message is stored at this position. A negative partition or offset was not reported.
    Stored(Position),
    /// The message is stored nowhere, because of this error.
    NotSent(String),
    /// The message may be stored.
    Unknown,
}

impl Claim {
    /// Returns the claim of a result.
    pub fn of(result: &Result<Receipt, SendError>) -> Self {
        match result {
            Ok(receipt) => Self::Stored(Position {
                cluster: receipt.cluster.to_string(),
                partition: receipt.partition,
                offset: receipt.offset.unwrap_or(-1),
            }),
            Err(error) if error.outcome() == SendOutcome::NotSent => Self::NotSent(error.to_string()),
            Err(_) => Self::Unknown,
        }
    }
}

/// A record that was read from a broker without the SDK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The key, which is empty if the record has none.
    pub key: String,
    /// The payload.
    pub payload: String,
}

/// All records of a topic on one cluster, or the reason why they could not be read.
pub type Log = Result<Vec<LogRecord>, String>;

/// The results of the sends to one topic. The key and the payload together must identify a message.
#[derive(Debug, Default)]
pub struct SendResults {
    sends: Vec<EndedSend>,
}

#[derive(Debug)]
struct EndedSend {
    key: String,
    payload: String,
    claim: Claim,
}

impl SendResults {
    /// Adds the result of a send.
    pub fn add(&mut self, key: String, payload: String, claim: Claim) {
        self.sends.push(EndedSend { key, payload, claim });
    }

    /// Checks every result against the topic's logs, each of which comes with its cluster's name.
    ///
    /// Further copies of an acknowledged message are left to the checks of duplicates. A record without a
    /// result is no violation, because its producer may have been killed.
    ///
    /// # Errors
    /// If a result is false, a log could not be read, or there is nothing to compare.
    pub fn check<'a>(&self, logs: impl IntoIterator<Item = (&'a str, Log)>) -> Result<CheckedSends, String> {
        let mut readable = Vec::new();
        for (cluster, log) in logs {
            readable.push((
                cluster,
                log.map_err(|error| format!("the log on {cluster} is unreadable: {error}"))?,
            ));
        }
        if readable.is_empty() || self.sends.is_empty() {
            return Err(format!("cannot compare {} results with {} logs", self.sends.len(), readable.len()));
        }
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        for (cluster, records) in &readable {
            for LogRecord { partition, offset, key, payload } in records {
                let at = Position { cluster: (*cluster).to_owned(), partition: *partition, offset: *offset };
                positions.entry((key, payload)).or_default().push(at);
            }
        }

        let mut checked = CheckedSends::default();
        let mut false_receipts = Violations::default();
        let mut false_failures = Violations::default();
        for EndedSend { key, payload, claim } in &self.sends {
            let found = positions.get(&(key, payload)).map_or(&[][..], Vec::as_slice);
            let truth = || format!("`{payload}` of key `{key}` is stored {}", describe_all(found));
            match claim {
                Claim::Stored(receipt) if found.iter().any(|at| confirms(at, receipt)) => {
                    checked.receipts += 1;
                }
                Claim::Stored(receipt) => {
                    false_receipts.add(|| format!("{}, but was acknowledged {}", truth(), describe(receipt)));
                }
                Claim::NotSent(_) if found.is_empty() => checked.not_sent += 1,
                Claim::NotSent(error) => {
                    false_failures.add(|| format!("{}, but failed with: {error}", truth()));
                }
                Claim::Unknown if found.is_empty() => checked.unknown_absent += 1,
                Claim::Unknown => checked.unknown_stored += 1,
            }
        }
        let violations: Vec<_> = [("false receipt", false_receipts), ("false NotSent", false_failures)]
            .iter()
            .filter_map(|(kind, found)| Some(format!("{kind}: {}", found.verdict().err()?)))
            .collect();
        if violations.is_empty() { Ok(checked) } else { Err(format!("{}\n{checked}", violations.join("\n"))) }
    }
}

fn confirms(found: &Position, receipt: &Position) -> bool {
    found.cluster == receipt.cluster
        && (receipt.partition < 0 || found.partition == receipt.partition)
        && (receipt.offset < 0 || found.offset == receipt.offset)
}

fn describe(at: &Position) -> String {
    format!("at {}/{}@{}", at.cluster, at.partition, at.offset)
}

fn describe_all(positions: &[Position]) -> String {
    if positions.is_empty() {
        return "nowhere".to_owned();
    }
    positions.iter().map(describe).collect::<Vec<_>>().join(" and ")
}

/// The numbers of results that agree with the logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckedSends {
    receipts: u64,
    not_sent: u64,
    unknown_stored: u64,
    unknown_absent: u64,
}

impl AddAssign for CheckedSends {
    fn add_assign(&mut self, other: Self) {
        self.receipts += other.receipts;
        self.not_sent += other.not_sent;
        self.unknown_stored += other.unknown_stored;
        self.unknown_absent += other.unknown_absent;
    }
}

impl fmt::Display for CheckedSends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { receipts, not_sent, unknown_stored, unknown_absent } = self;
        let unknown = unknown_stored + unknown_absent;
        write!(f, "the logs confirm {receipts} receipts and {not_sent} NotSent, ")?;
        write!(f, "and hold {unknown_stored} of {unknown} Unknown")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(cluster: &str, partition: i32, offset: i64) -> Claim {
        Claim::Stored(Position { cluster: cluster.into(), partition, offset })
    }

    fn not_sent() -> Claim {
        Claim::NotSent("timed out".into())
    }

    fn results(payload: &str, claim: Claim) -> SendResults {
        let mut results = SendResults::default();
        results.add("k".into(), payload.into(), claim);
        results
    }

    fn check(payload: &str, claim: Claim) -> Result<CheckedSends, String> {
        let record = |offset, key: &str, payload: &str| LogRecord {
            partition: 1,
            offset,
            key: key.into(),
            payload: payload.into(),
        };
        let on_a = vec![record(0, "k", "twice"), record(1, "other", "absent")];
        let on_b = vec![record(7, "k", "once"), record(8, "k", "twice")];
        results(payload, claim).check([("a", Ok(on_a)), ("b", Ok(on_b))])
    }

    #[test]
    fn a_receipt_must_match_in_every_part_that_it_has() {
        for claim in [receipt("b", 1, 7), receipt("b", 1, -1), receipt("b", -1, -1)] {
            assert_eq!(check("once", claim.clone()).unwrap().receipts, 1);
            assert!(check("absent", claim).unwrap_err().contains("is stored nowhere"));
        }
        for claim in [receipt("a", 1, 7), receipt("c", -1, -1), receipt("b", 0, 7), receipt("b", 1, 8)] {
            assert!(check("once", claim).unwrap_err().starts_with("false receipt"));
        }
    }

    #[test]
    fn a_receipt_may_name_any_copy() {
        assert!(check("twice", receipt("a", 1, 0)).is_ok());
        assert!(check("twice", receipt("b", 1, 8)).is_ok());
        assert!(check("twice", receipt("a", 1, 8)).is_err());
    }

    #[test]
    fn a_message_that_was_not_sent_is_on_no_cluster() {
        assert_eq!(check("absent", not_sent()).unwrap().not_sent, 1);
        let violation = check("once", not_sent()).unwrap_err();
        assert!(violation.starts_with("false NotSent") && violation.contains("b/1@7"), "{violation}");
    }

    #[test]
    fn an_unknown_outcome_is_true_either_way() {
        assert_eq!(check("once", Claim::Unknown).unwrap().unknown_stored, 1);
        assert_eq!(check("absent", Claim::Unknown).unwrap().unknown_absent, 1);
    }

    #[test]
    fn missing_evidence_is_not_a_pass() {
        let results = results("absent", not_sent());
        let logs = [("a", Ok(Vec::new())), ("b", Err("no leader".into()))];
        assert_eq!(results.check(logs).unwrap_err(), "the log on b is unreadable: no leader");
        assert!(results.check([]).is_err());
        assert!(SendResults::default().check([("a", Ok(Vec::new()))]).is_err());
    }
}
