//! Helpers for the tests of `zmsctl top` and `zmsctl watch`.

use serde_json::Value;

use super::Operator;

/// Creates and registers the topics to which ZMS's clients send their statistics.
pub fn add_statistics_topics(operator: &Operator) {
    for topic in ["statistic_topic_producerinfo", "statistic_topic_consumerinfo"] {
        // The clusters are shared with other tests, and with them the topics. The getting-started guide creates them on a.
        operator.run(&["topic", "create", topic, "--cluster", "b", "--partitions", "1"]);
        operator.done(&["topic", "add", topic, "--cluster", "b"]);
    }
}

/// Returns the row of a JSON table whose `column` is `name`.
pub fn row<'a>(rows: &'a Value, column: &str, name: &str) -> &'a Value {
    let rows = rows.as_array().unwrap();
    rows.iter().find(|row| row[column] == *name).unwrap_or_else(|| panic!("no {name}: {rows:?}"))
}
