//! Parses alert rules such as `lag(billing) > 10000 for 2m`.

use std::{fmt, str::FromStr, time::Duration};

use zms_sdk_client::{ClusterName, GroupName, TopicName};

use crate::{ops::backlog::target::Kind, pattern::has_wildcard, text::sanitize, time::parse_duration};

/// An alert rule.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Rule {
    /// The source text.
    text: String,
    pub(crate) metric: Metric,
    /// The name of the topic, group or cluster, which may have wildcards.
    pub(crate) name: String,
    comparison: Comparison,
    /// In messages, messages per second, seconds, or percent.
    pub(crate) threshold: f64,
    /// How long the condition must hold before the rule fires.
    pub(crate) pending_period: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    Lag,
    Age,
    Rate(Kind),
    Failures(Kind),
    Load,
}

impl Metric {
    /// Whether the metric is one of a topic or of a group. That of a cluster is neither.
    pub(crate) fn kind(self) -> Option<Kind> {
        match self {
            Self::Lag | Self::Age => Some(Kind::Group),
            Self::Rate(kind) | Self::Failures(kind) => Some(kind),
            Self::Load => None,
        }
    }
}

const METRICS: [(&str, Metric); 7] = [
    ("lag", Metric::Lag),
    ("age", Metric::Age),
    ("rate", Metric::Rate(Kind::Group)),
    ("failures", Metric::Failures(Kind::Group)),
    ("send_rate", Metric::Rate(Kind::Topic)),
    ("send_failures", Metric::Failures(Kind::Topic)),
    ("load", Metric::Load),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Above,
    AtLeast,
    Below,
    AtMost,
}

/// The two-character operators come first, because the others are their prefixes.
const COMPARISONS: [(&str, Comparison); 4] = [
    (">=", Comparison::AtLeast),
    ("<=", Comparison::AtMost),
    (">", Comparison::Above),
    ("<", Comparison::Below),
];

/// A measured value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Value {
    Known(f64),
    /// A lower bound.
    AtLeast(f64),
    /// An upper bound. A rule takes it for the value, because a lag that may be too high deserves an alert.
    AtMost(f64),
    /// An upper bound of a part of the value. A rule takes it for a lower bound.
    About(f64),
}

impl Value {
    pub(crate) fn number(self) -> f64 {
        match self {
            Self::Known(number) | Self::AtLeast(number) | Self::AtMost(number) | Self::About(number) => {
                number
            }
        }
    }
}

/// A syntax error at byte `at` of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ParseError {
    rule: String,
    at: usize,
    expected: String,
}

impl fmt::Display for ParseError {
    /// Prints the rule with a caret under the error.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A formatting width would panic above 65,535.
        let indent = " ".repeat(self.rule[..self.at].chars().count());
        write!(f, "\n  {}\n  {indent}^ expected {}", sanitize(&self.rule), self.expected)
    }
}

impl std::error::Error for ParseError {}

impl Rule {
    /// Returns this rule with `name` in place of its own.
    pub(crate) fn for_name(&self, name: &str) -> Self {
        let (metric, rest) = self.text.split_once('(').unwrap_or_default();
        let text = format!("{metric}({}", rest.replacen(&self.name, name, 1));
        Self { text, name: name.to_owned(), ..self.clone() }
    }

    /// Returns whether the condition holds, or `None` if a lower bound does not decide it.
    pub(crate) fn evaluate(&self, value: Value) -> Option<bool> {
        let holds = self.holds(value.number());
        let is_certain =
            !matches!(value, Value::AtLeast(_) | Value::About(_)) || self.holds(f64::INFINITY) == holds;
        is_certain.then_some(holds)
    }

    fn holds(&self, value: f64) -> bool {
        match self.comparison {
            Comparison::Above => value > self.threshold,
            Comparison::AtLeast => value >= self.threshold,
            Comparison::Below => value < self.threshold,
            Comparison::AtMost => value <= self.threshold,
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Rule {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.replace(char::is_whitespace, " ");
        let mut parser = Parser { rule: &text, at: 0 };
        let metric = parser.metric()?;
        let name = parser.name(metric)?;
        let comparison = parser.one_of(&COMPARISONS, || "one of > >= < <=".to_owned())?;
        let threshold = parser.threshold(metric)?;
        let pending_period = parser.pending_period()?;
        Ok(Self { text, metric, name, comparison, threshold, pending_period })
    }
}

struct Parser<'a> {
    rule: &'a str,
    at: usize,
}

impl<'a> Parser<'a> {
    fn metric(&mut self) -> Result<Metric, ParseError> {
        let start = self.skip_blanks();
        let word = self.word(|char| char.is_ascii_lowercase() || char == '_');
        let known = METRICS.iter().find(|(name, _)| *name == word);
        known.map(|(_, metric)| *metric).ok_or_else(|| {
            let names: Vec<_> = METRICS.iter().map(|(name, _)| *name).collect();
            self.unexpected(start, format!("one of {}", names.join(", ")))
        })
    }

    fn name(&mut self, metric: Metric) -> Result<String, ParseError> {
        let (what, is_valid): (_, fn(&str) -> bool) = match metric.kind() {
            Some(Kind::Topic) => ("a topic", |name| TopicName::new(name).is_ok()),
            Some(Kind::Group) => ("a group", |name| GroupName::new(name).is_ok()),
            None => ("a cluster", |name| ClusterName::new(name).is_ok()),
        };
        self.one_of(&[("(", ())], || format!("( and {what}"))?;
        let start = self.skip_blanks();
        let name = self.word(|char| char != ')').trim_end().to_owned();
        let is_pattern = has_wildcard(&name) && !name.contains(char::is_control);
        if !is_valid(&name) && !is_pattern {
            return Err(self.unexpected(start, format!("the name of {what}")));
        }
        self.one_of(&[(")", ())], || ")".to_owned())?;
        Ok(name)
    }

    fn threshold(&mut self, metric: Metric) -> Result<f64, ParseError> {
        let start = self.skip_blanks();
        let word = self.word(|char| char != ' ');
        if metric == Metric::Age {
            let age = parse_duration(word).map(|age| age.as_secs_f64());
            return age.map_err(|_| self.unexpected(start, "a duration such as 30s or 5m".to_owned()));
        }
        let number = word.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
        number.ok_or_else(|| self.unexpected(start, "a number such as 10000 or 0.5".to_owned()))
    }

    /// Parses the optional `for DURATION`, which must end the rule.
    fn pending_period(&mut self) -> Result<Duration, ParseError> {
        let start = self.skip_blanks();
        if start == self.rule.len() {
            return Ok(Duration::ZERO);
        }
        if self.word(|char| char != ' ') != "for" {
            return Err(self.unexpected(start, "the end, or for and a duration".to_owned()));
        }
        let start = self.skip_blanks();
        let pending_period = parse_duration(self.word(|char| char != ' '));
        let pending_period =
            pending_period.map_err(|_| self.unexpected(start, "a duration such as 30s or 5m".to_owned()))?;
        let end = self.skip_blanks();
        if end < self.rule.len() {
            return Err(self.unexpected(end, "the end; use one --rule for each rule".to_owned()));
        }
        Ok(pending_period)
    }

    fn one_of<T: Copy>(
        &mut self,
        tokens: &[(&str, T)],
        expected: impl Fn() -> String,
    ) -> Result<T, ParseError> {
        let start = self.skip_blanks();
        let found = tokens.iter().find(|(token, _)| self.rule[start..].starts_with(token));
        let (token, meaning) = found.ok_or_else(|| self.unexpected(start, expected()))?;
        self.at += token.len();
        Ok(*meaning)
    }

    fn word(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let rest = &self.rule[self.at..];
        let length = rest.find(|char| !accepts(char)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    fn skip_blanks(&mut self) -> usize {
        self.word(|char| char == ' ');
        self.at
    }

    fn unexpected(&self, at: usize, expected: String) -> ParseError {
        ParseError { rule: self.rule.to_owned(), at, expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_metric_threshold_and_pending_period() {
        let rule: Rule = "lag(billing) > 10000 for 2m".parse().unwrap();
        assert_eq!((rule.metric, rule.name.as_str()), (Metric::Lag, "billing"));
        assert_eq!((rule.threshold, rule.pending_period), (10_000.0, Duration::from_secs(120)));
        assert!(rule.holds(10_001.0) && !rule.holds(10_000.0));
        let rule: Rule = " send_rate( orders )<=0.5".parse().unwrap();
        assert_eq!((rule.metric, rule.name.as_str()), (Metric::Rate(Kind::Topic), "orders"));
        assert!(rule.holds(0.5) && rule.pending_period.is_zero());
        let rule: Rule = "age(billing) >= 5m".parse().unwrap();
        assert_eq!((rule.metric, rule.threshold), (Metric::Age, 300.0));
    }

    #[test]
    fn a_lower_bound_decides_only_if_larger_values_agree() {
        let evaluate = |rule: &str, value| rule.parse::<Rule>().unwrap().evaluate(value);
        assert_eq!(evaluate("age(billing) > 5m", Value::AtLeast(300.0)), None);
        assert_eq!(evaluate("age(billing) > 5m", Value::AtLeast(301.0)), Some(true));
        assert_eq!(evaluate("age(billing) > 5m", Value::Known(0.0)), Some(false));
        assert_eq!(evaluate("age(billing) < 5m", Value::AtLeast(0.0)), None);
        assert_eq!(evaluate("age(billing) < 5m", Value::AtLeast(300.0)), Some(false));
    }

    #[test]
    fn any_rule_can_be_shown_in_an_error() {
        let shown = |rule: &str| rule.parse::<Rule>().unwrap_err().to_string();
        assert!(shown("lag\u{1b}[2J").starts_with("\n  lag\u{fffd}[2J\n     ^ expected"));
        let indent = " ".repeat(70_000);
        assert!(shown(&format!("{indent}x")).contains(&format!("\n  {indent}^ expected")));
    }

    #[test]
    fn errors_point_at_the_offending_token() {
        for (rule, at, expected) in [
            ("", 0, "one of lag, age,"),
            ("lagg(billing) > 1", 0, "one of lag, age,"),
            ("lag billing > 1", 4, "( and a group"),
            ("lag() > 1", 4, "the name of a group"),
            ("send_rate(a b) > 1", 10, "the name of a topic"),
            ("lag(*\u{1b}) > 1", 4, "the name of a group"),
            ("lag(billing > 1", 15, ")"),
            ("lag(billing) 1", 13, "one of > >= < <="),
            ("lag(billing) > many for 2m", 15, "a number"),
            ("age(billing) > 5", 15, "a duration"),
            ("lag(billing) > 1 during 2m", 17, "the end, or for"),
            ("lag(billing) > 1 for 2", 21, "a duration"),
            ("lag(billing) > 1 for 2m and more", 24, "the end"),
        ] {
            let error = rule.parse::<Rule>().unwrap_err();
            assert_eq!(error.at, at, "{rule}");
            assert!(error.expected.starts_with(expected), "{rule}: {error}");
        }
        let shown = "lag(ä) >> 1".parse::<Rule>().unwrap_err().to_string();
        assert!(
            shown.starts_with("\n  lag(ä) >> 1\n") && shown.contains("\n          ^ expected"),
            "{shown}"
        );
    }
}
