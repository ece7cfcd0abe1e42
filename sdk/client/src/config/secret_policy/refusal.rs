//! Explains why a client may not be opened, with the line that would allow it.

use std::collections::BTreeMap;

use zms_core::{command::quoted, text::excerpt};

use super::{ALLOW, HOSTS, SecretPolicy};

/// Collects everything that the lists lack, so that one change suffices.
#[derive(Default)]
pub(super) struct Refusal {
    /// The first reason for each list, and the items that it lacks.
    lists: BTreeMap<&'static str, (String, Vec<String>)>,
}

impl Refusal {
    /// `item` is `None` if no item can allow just what the entry names, or if the item may be a secret.
    pub(super) fn add(&mut self, list: &'static str, item: Option<String>, reason: String) {
        let (_, items) = self.lists.entry(list).or_insert((reason, Vec::new()));
        items.extend(item.filter(|item| !items.contains(item)));
    }

    pub(super) fn into_result(self, policy: &SecretPolicy) -> Result<(), String> {
        let (mut reasons, mut settings) = (Vec::new(), Vec::new());
        for (list, (reason, missing)) in self.lists {
            reasons.push(excerpt(&reason));
            let present = match list {
                ALLOW => &policy.allowed,
                HOSTS => &policy.hosts,
                _ => &policy.insecure_hosts,
            };
            if missing.is_empty() && list == ALLOW {
                reasons.push("an item cannot have a comma, so list the directory of such a file".to_owned());
            } else if !missing.is_empty() {
                settings.push(format!("{list}={}", quoted(&[&present[..], &missing].concat().join(","))));
            }
        }
        if !settings.is_empty() {
            reasons.push(format!("if you trust the entry, set `export {}`", settings.join(" ")));
        }
        if reasons.is_empty() { Ok(()) } else { Err(reasons.join("; ")) }
    }
}
