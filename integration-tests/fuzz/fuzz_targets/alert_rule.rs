//! Parses the input as a rule of `zmsctl watch`, and evaluates it.
#![no_main]

#[path = "../../../zmsctl/src/ops/monitoring/alerts/alert.rs"]
mod alert;
#[path = "../../../zmsctl/src/pattern.rs"]
mod pattern;
#[path = "../../../zmsctl/src/ops/monitoring/alerts/rule.rs"]
mod rule;
#[expect(dead_code, reason = "rules need only `sanitize`")]
#[path = "../../../zmsctl/src/text/mod.rs"]
mod text;
#[expect(dead_code, reason = "rules need only the parser of durations")]
#[path = "../../../zmsctl/src/time.rs"]
mod time;

// This stands in for the module of zmsctl that `rule` imports.
mod ops {
    pub(crate) mod backlog {
        pub(crate) mod target {
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub(crate) enum Kind {
                Topic,
                Group,
            }
        }
    }
}

use std::time::Duration;

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use tokio::time::Instant;
use zms_fuzz::assert_one_line;
use zms_sdk_operator::admin::Entry;

use crate::{
    alert::{AlertState, Transition},
    rule::{ParseError, Rule, Value},
};

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    let Ok(text) = str::from_utf8(data) else { return };
    match text.parse::<Rule>() {
        Err(error) => check_error(&error, text),
        Ok(rule) => {
            assert_one_line(&rule, text.len());
            assert_eq!(rule.to_string().parse().as_ref(), Ok(&rule));
            check_expansion(&rule);
            check_evaluation(&rule);
            check_alert(rule.pending_period);
        }
    }
});

/// The message is the rule, and a line with a caret under one of its characters or its end.
fn check_error(error: &ParseError, text: &str) {
    let message = error.to_string();
    let ["", rule, caret] = message.split('\n').collect::<Vec<_>>()[..] else { panic!("{message:?}") };
    assert_one_line(&rule, 3 * text.len() + 2);
    assert_one_line(&caret, text.len() + 100);
    assert!(caret.find('^').is_some_and(|column| column <= rule.chars().count()), "{message}");
}

/// The rule for a match of a wildcard differs in its name only, and its text says so.
fn check_expansion(rule: &Rule) {
    let entries = ["billing", "lag", "a.b-1"].map(|name| Entry { name: name.to_owned(), meta: Ok(Some(())) });
    for entry in pattern::matching(&rule.name, entries.into()) {
        assert!(pattern::has_wildcard(&rule.name) || entry.name == rule.name);
        let expanded = rule.for_name(&entry.name);
        assert_eq!(expanded.to_string().parse(), Ok(expanded));
    }
}

/// A known value and an upper bound always decide, and a lower bound only if every larger value agrees.
fn check_evaluation(rule: &Rule) {
    let threshold = rule.threshold;
    assert!(threshold.is_finite() && threshold >= 0.0);
    let values = [0.0, threshold, threshold.next_up(), f64::INFINITY];
    let holds = values.map(|value| rule.evaluate(Value::Known(value)).expect("a decision"));
    for (index, bound) in values.into_iter().enumerate() {
        assert_eq!(rule.evaluate(Value::AtMost(bound)), Some(holds[index]), "at most {bound}");
        assert_eq!(rule.evaluate(Value::About(bound)), rule.evaluate(Value::AtLeast(bound)), "about {bound}");
        let is_decided = holds[index..].iter().all(|larger| *larger == holds[index]);
        assert_eq!(
            rule.evaluate(Value::AtLeast(bound)),
            is_decided.then_some(holds[index]),
            "at least {bound}"
        );
    }
}

fn check_alert(pending_period: Duration) {
    let (mut alert, start) = (AlertState::default(), Instant::now());
    let due = start + pending_period;
    if due > start {
        assert_eq!(alert.update(start, true, pending_period), None);
        assert_eq!(alert.update(due - Duration::from_nanos(1), true, pending_period), None);
        assert!(alert.is_pending());
    }
    assert_eq!(alert.update(due, true, pending_period), Some(Transition::Firing));
    assert_eq!(alert.update(due, false, pending_period), Some(Transition::Resolved));
}
