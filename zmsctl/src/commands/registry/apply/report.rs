//! The result of `apply`.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::{Value, json};

use crate::{
    error::CommandError,
    exit::Exit,
    ops::{
        brokers::configs,
        edits::alteration::Alteration,
        problem::PROBLEM,
        registry_file::{
            apply::step::{Difference, Edit, Step},
            file::{Fault, Place, write},
        },
    },
    output::view::View,
    text::{plural, sanitize},
};

pub(crate) fn invalid(file: &str, mut faults: Vec<Fault>) -> View {
    faults.sort();
    let faults: Vec<_> =
        faults.iter().map(|Fault { line, message }| format!("{file}:{line}: {message}")).collect();
    let message = format!("{} in {file}; nothing was changed", plural(faults.len() as u64, "error"));
    View::Report {
        text: faults.iter().map(|fault| sanitize(fault) + "\n").collect(),
        value: json!({ "file": file, "ok": false, "faults": faults }),
        failure: Some(CommandError::WithCode { message, code: Exit::InvalidFile }),
    }
}

/// Lists the entries that are not unchanged, or have a warning.
pub(super) fn outcome(file: &str, steps: &[Step<'_>], is_plan: bool) -> View {
    let (mut text, mut entries) = (String::new(), Vec::new());
    for step in steps.iter().filter(|step| action(step) != "none" || !step.warnings.is_empty()) {
        let (Place { kind, name, line, .. }, differences) = (step.place, differences(step));
        let _ = writeln!(text, "{kind} {} (line {line}): {}", sanitize(name), verb(action(step), is_plan));
        let notes = step.problem.iter().map(ToString::to_string);
        for note in notes.chain(step.warnings.iter().map(|warning| format!("warning: {warning}"))) {
            let _ = writeln!(text, "  {}", sanitize(&note));
        }
        for reason in step.placement.iter().filter(|_| step.problem.is_none()) {
            let _ = writeln!(text, "  {reason}");
        }
        for Difference { key, from, to } in &differences {
            for (sign, value) in [('-', from), ('+', to)] {
                if let Some(value) = value {
                    let _ = writeln!(
                        text,
                        "  {sign} {key} = {}",
                        write::value(&with_unit(key, value)).replace('\n', "\n    ")
                    );
                }
            }
        }
        let changes =
            differences.into_iter().map(|it| json!({ "key": it.key, "from": it.from, "to": it.to }));
        let mut entry = json!({
            "kind": kind,
            "name": name,
            "line": line,
            "action": action(step),
            "changes": changes.collect::<Value>(),
            "warnings": step.warnings,
        });
        if !step.placement.is_empty() {
            entry["placement"] = json!(step.placement);
        }
        if let Some(problem) = &step.problem {
            entry[PROBLEM] = problem.message.as_str().into();
        }
        entries.push(entry);
    }
    let count = |wanted: &str| steps.iter().filter(|step| action(step) == wanted).count();
    let totals = ["add", "change", "none", "skip"]
        .map(|action| format!("{} {}", count(action), verb(action, is_plan)));
    let _ = writeln!(text, "{}", totals.join(", "));
    let failure = steps.iter().find_map(|step| step.problem.as_ref()).map(|first| CommandError::WithCode {
        message: format!(
            "{} of {} in {file} {} applied",
            count("skip"),
            plural(steps.len(), "entry"),
            if is_plan { "would not be" } else { "could not be" }
        ),
        code: first.code,
    });
    let value = json!({ "file": file, "ok": failure.is_none(), "plan": is_plan, "entries": entries, "unchanged": count("none") });
    View::Report { value, text, failure }
}

/// Makes a plan fail if it has changes or could not read a copy, unless it has failed already.
pub(super) fn fail_on_drift(view: &mut View, file: &str, steps: &[Step<'_>]) {
    let View::Report { value, failure: failure @ None, .. } = view else { return };
    let changes = steps.iter().filter(|step| action(step) != "none").count();
    if changes > 0 {
        let message =
            format!("{file} differs from the registry in {changes} of its {}", plural(steps.len(), "entry"));
        *failure = Some(CommandError::WithCode { message, code: Exit::FileDiffers });
    } else if let Some(problem) = steps.iter().find_map(|step| step.unread.as_ref()) {
        let message = format!("not every copy was compared with {file}: {problem}");
        *failure = Some(CommandError::WithCode { message, code: problem.code });
    }
    value["ok"] = failure.is_none().into();
}

/// Gives the value of a config its unit.
fn with_unit(key: &str, value: &Value) -> Value {
    match key.strip_prefix("config.").zip(value.as_str()) {
        Some((name, text)) => configs::shown(name.trim_matches('"'), text).into(),
        None => value.clone(),
    }
}

fn action(step: &Step<'_>) -> &'static str {
    if step.problem.is_some() {
        "skip"
    } else if !step.has_writes() {
        "none"
    } else if step.edit.as_ref().is_some_and(Edit::is_new) || step.place.kind == "migration" {
        "add"
    } else {
        "change"
    }
}

fn verb(action: &str, is_plan: bool) -> &'static str {
    match (action, is_plan) {
        ("add", true) => "to add",
        ("add", false) => "added",
        ("change", true) => "to change",
        ("change", false) => "changed",
        ("none", _) => "unchanged",
        _ => "not applied",
    }
}

/// Returns the changes of the entry, the Kafka topic to create or alter, and the record to restore.
fn differences(step: &Step<'_>) -> Vec<Difference> {
    if step.problem.is_some() {
        return Vec::new();
    }
    let mut differences = step.edit.as_ref().map_or_default(Edit::differences);
    let mut add =
        |key: &str, value| differences.push(Difference { key: key.to_owned(), from: None, to: Some(value) });
    if let Some((_, request)) = step.request {
        add("partitions", json!(request.partitions));
        if let Some(replication) = request.replication {
            add("replication", json!(replication));
        }
        for (name, value) in &request.settings {
            add(&format!("config.{}", json!(name)), json!(value));
        }
    }
    for action in step.set_up.iter().flatten() {
        add("set_up", json!(action));
    }
    if let Some((_, standby)) = &step.missing_standby {
        add("set_up", json!(format!("create the topic on its standby {standby}")));
    }
    if step.migration.is_some() {
        add("migration_record", json!("restored"));
    }
    // The change on the topic's own cluster is the last one of each config.
    let changes: BTreeMap<_, _> =
        step.alteration.iter().flat_map(Alteration::changes).map(|it| (&it.name, it)).collect();
    differences.extend(changes.into_iter().map(|(name, change)| Difference {
        key: format!("config.{}", json!(name)),
        from: change.from.clone().map(Value::from),
        to: change.to.clone().map(Value::from),
    }));
    differences
}
