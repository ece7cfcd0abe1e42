//! The health that a member publishes in its registration, so that operators see why its group lags.

use crate::metadata::json_tree::{Value, object};

/// The limit of the encoded report. The registry keeps every registration in memory, and migrations read them.
const MAX_BYTES: usize = 8 << 10;
/// The lengths to which errors are cut, one after the other, until all problems fit. An error can hold a whole
/// payload or stack trace, and its start usually names the cause.
const REASON_CHARS: [usize; 3] = [300, 100, 30];
/// A longer list could leave no room for any problem.
const MAX_PARTITIONS: usize = 500;
/// The causes whose reason can hold an application's error, unless the problem is marked with `isPlain`.
const QUOTING_CAUSES: [&str; 6] =
    ["blocked", "retrying", "noProgress", "retryTopic", "assignmentCallback", "ended"];
/// Stands for an application's error.
pub const WITHHELD: &str = "the error is in the log of this instance";

/// The health of one member on one topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberHealth {
    /// The `status` of the subscription's health, such as `degraded`.
    pub status: String,
    /// The cluster that the member consumes.
    pub cluster: String,
    /// The partitions that are assigned to it there.
    pub partitions: Vec<i32>,
    /// The reasons why it does not keep up, the most specific first.
    pub problems: Vec<MemberProblem>,
    /// Whether problems or partitions were left out for lack of room.
    pub is_partial: bool,
}

/// One reason why a member does not keep up.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberProblem {
    /// A cause of the health, or `retrying`, `paused` or `quota`.
    pub cause: String,
    /// Empty if it concerns the whole member.
    pub partitions: Vec<i32>,
    /// The offset of the message that the partition waits for.
    pub offset: Option<i64>,
    /// Set if a batch from `offset` to this one has failed as a whole, so that any of its messages may be
    /// the cause.
    pub last_offset: Option<i64>,
    /// The error, or an explanation.
    pub reason: String,
    /// Whether the reason may hold an application's error, which can quote a message.
    pub may_quote: bool,
}

impl MemberHealth {
    /// Shortens the report until it fits into a registration.
    #[must_use]
    pub fn bounded(self) -> Self {
        let [preferred @ .., shortest] = REASON_CHARS;
        let mut attempts = preferred.into_iter().map(|chars| self.clone().cut(chars));
        let complete = attempts.find(|cut| cut.problems.len() == self.problems.len());
        complete.unwrap_or_else(|| self.cut(shortest))
    }

    fn cut(mut self, reason_chars: usize) -> Self {
        let problems = std::mem::take(&mut self.problems);
        self.is_partial |= self.partitions.len() > MAX_PARTITIONS;
        self.partitions.truncate(MAX_PARTITIONS);
        let mut size = self.to_value().to_string().len();
        for mut problem in problems {
            if let Some((end, _)) = problem.reason.char_indices().nth(reason_chars) {
                problem.reason.replace_range(end.., "…");
            }
            self.is_partial |= problem.partitions.len() > MAX_PARTITIONS;
            problem.partitions.truncate(MAX_PARTITIONS);
            size += problem.to_value().to_string().len() + ",".len();
            if size > MAX_BYTES {
                self.is_partial = true;
                break;
            }
            self.problems.push(problem);
        }
        self
    }

    pub(crate) fn to_value(&self) -> Value {
        object!({
            "status": self.status.as_str(),
            "cluster": self.cluster.as_str(),
            "partitions": self.partitions.clone(),
            "problems": self.problems.iter().map(MemberProblem::to_value).collect::<Vec<_>>(),
            "isPartial": self.is_partial,
        })
    }

    /// Returns `None` if any part is invalid, because the rest could look better than the member is.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        let problems = value.get("problems")?.as_array()?.iter().map(MemberProblem::from_value);
        Some(Self {
            status: text(value, "status")?,
            cluster: text(value, "cluster")?,
            partitions: partitions(value)?,
            problems: problems.collect::<Option<_>>()?,
            is_partial: value.get("isPartial")?.as_bool()?,
        })
    }
}

impl MemberProblem {
    /// Replaces a reason that may quote a message.
    pub fn withhold_error(&mut self) {
        if std::mem::take(&mut self.may_quote) {
            WITHHELD.clone_into(&mut self.reason);
        }
    }

    fn to_value(&self) -> Value {
        let mut value = object!({
            "cause": self.cause.as_str(),
            "partitions": self.partitions.clone(),
            "offset": self.offset,
            "lastOffset": self.last_offset,
            "reason": self.reason.as_str(),
        });
        if let Value::Object(fields) = &mut value
            && !self.may_quote
            && QUOTING_CAUSES.contains(&self.cause.as_str())
        {
            fields.insert("isPlain".to_owned(), true.into());
        }
        value
    }

    fn from_value(value: &Value) -> Option<Self> {
        let (cause, is_plain) = (text(value, "cause")?, value.get("isPlain").and_then(Value::as_bool));
        Some(Self {
            may_quote: QUOTING_CAUSES.contains(&cause.as_str()) && is_plain != Some(true),
            cause,
            partitions: partitions(value)?,
            offset: value.get("offset").and_then(Value::as_i64),
            last_offset: value.get("lastOffset").and_then(Value::as_i64),
            reason: text(value, "reason")?,
        })
    }
}

fn text(value: &Value, field: &str) -> Option<String> {
    Some(value.get(field)?.as_str()?.to_owned())
}

fn partitions(value: &Value) -> Option<Vec<i32>> {
    value.get("partitions")?.as_array()?.iter().map(|number| i32::try_from(number.as_i64()?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::failover::ClientReport;

    fn blocked(count: i32, reason: &str) -> MemberHealth {
        let problem = |partition| MemberProblem {
            cause: "blocked".to_owned(),
            partitions: vec![partition],
            offset: Some(7),
            last_offset: None,
            reason: reason.to_owned(),
            may_quote: true,
        };
        MemberHealth {
            status: "degraded".to_owned(),
            cluster: "a".to_owned(),
            partitions: (0..count).collect(),
            problems: (0..count).map(problem).collect(),
            is_partial: false,
        }
    }

    #[test]
    fn a_report_keeps_its_format() {
        let stored = r#"{"health":{"status":"degraded","cluster":"a","partitions":[0],"problems":[{"cause":"blocked","partitions":[0],"offset":7,"lastOffset":null,"reason":"no \"id\""}],"isPartial":false}}"#;
        let report =
            ClientReport { health: Some(blocked(1, "no \"id\"").bounded()), ..ClientReport::default() };
        assert_eq!(report.added_to(b"{}").unwrap(), stored);
        assert_eq!(ClientReport::parse(stored.as_bytes()), report);
        assert_eq!(ClientReport::parse(stored.replace("cause", "other").as_bytes()).health, None);
    }

    #[test]
    fn a_reader_knows_that_a_withheld_error_quotes_nothing() {
        let mut health = blocked(1, "card 4111");
        health.problems[0].withhold_error();
        assert!(!health.to_value().to_string().contains("4111"));
        assert_eq!(MemberHealth::from_value(&health.to_value()), Some(health));
    }

    #[test]
    fn a_report_of_any_size_is_cut_to_the_limit_and_says_so() {
        for (count, reason) in [(5000, "x"), (100, "订单"), (50, "\u{1}")] {
            let health = blocked(count, &reason.repeat(100_000 / usize::try_from(count).unwrap())).bounded();
            assert!(health.to_value().to_string().len() <= MAX_BYTES);
            assert!(health.is_partial && !health.problems.is_empty());
        }
        assert!(!blocked(40, &"x".repeat(400)).bounded().is_partial, "the errors are cut first");
    }
}
