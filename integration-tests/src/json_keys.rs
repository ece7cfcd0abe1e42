//! Compares JSON output with a sample from an earlier release.

use std::collections::BTreeSet;

use serde_json::Value;

/// Keys whose string value is an enum variant that programs match on.
const ENUM_KEYS: &[&str] = &[
    "answer", "arrived", "cause", "ending", "format", "kind", "mode", "outcome", "phase", "role", "severity",
    "state", "status", "verdict",
];

/// Returns the keys, value types and enum values that `released` has and `current` lacks. Additions are ignored.
pub fn missing_keys(released: &Value, current: &Value) -> Vec<String> {
    key_paths("", released).difference(&key_paths("", current)).cloned().collect()
}

fn key_paths(path: &str, value: &Value) -> BTreeSet<String> {
    let is_enum = path.rsplit_once('.').is_some_and(|(_, key)| ENUM_KEYS.contains(&key));
    let mut paths = BTreeSet::from([path.to_owned()]);
    let kind = match value {
        Value::Null => return paths,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(variant) if is_enum => variant,
        Value::String(_) => "string",
        Value::Array(items) => {
            paths.extend(items.iter().flat_map(|item| key_paths(&format!("{path}[]"), item)));
            "array"
        }
        Value::Object(fields) => {
            paths.extend(fields.iter().flat_map(|(key, field)| key_paths(&format!("{path}.{key}"), field)));
            "object"
        }
    };
    paths.insert(format!("{path}: {kind}"));
    paths
}

#[test]
fn removals_and_changes_are_reported_but_additions_are_not() {
    use serde_json::json;

    let released = json!([{ "lag": 1, "gate": null, "phase": "drain" }]);
    let extended = json!([{ "lag": 7, "gate": {}, "phase": "drain", "new": true }]);
    assert!(missing_keys(&released, &extended).is_empty());
    let broken = json!([{ "lag": "1", "phase": "draining" }]);
    assert_eq!(missing_keys(&released, &broken), ["[].gate", "[].lag: number", "[].phase: drain"]);
}
