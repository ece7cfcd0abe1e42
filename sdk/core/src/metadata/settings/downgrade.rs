//! Tells a cluster's `security.protocol` that the console erased from one that an operator removed, without a backup.

use super::{EntrySettings, MARKER};
use crate::metadata::{cluster::PROPERTIES, document::Format};

/// The marker of an entry whose settings a client has retained. Only that client's memory and snapshot hold it.
const RETAINED: &str = "retained";

impl EntrySettings {
    /// Returns the `security.protocol` of a cluster, if it states one.
    pub fn security_protocol(&self) -> Option<String> {
        self.table(&PROPERTIES).remove("security.protocol")
    }

    /// Whether clients of the cluster use TLS or SASL.
    pub fn is_secured(&self) -> bool {
        self.security_protocol().is_some_and(|protocol| !protocol.trim().eq_ignore_ascii_case("plaintext"))
    }

    /// Whether the console, rather than an operator, removed the `security.protocol` that the entry had in `previous`.
    pub fn has_lost_security(&self, previous: &Self, previous_version: i32) -> bool {
        if !previous.is_secured() || self.security_protocol().is_some() {
            return false;
        }
        // An unrelated edit after the rewrite must not pass for consent to the downgrade.
        if previous.is_retained() {
            return true;
        }
        // The console starts with `bootAddr`. Version 0.1.0 creates entries that start with `brokerType`.
        let data = self.encode();
        if self.document.format() == Format::Json || !data.starts_with(b"bootAddr") {
            return false;
        }
        if let Some(since) = self.text(&MARKER) {
            return !since.parse().is_ok_and(|since: i32| since <= previous_version);
        }
        // Version 0.1.0 adds no marker. It keeps the other settings, and a line break if it removes the last line. The
        // console leaves neither.
        let before = previous.values();
        !data.ends_with(b"\n") && self.values().iter().all(|(key, value)| before.get(key) != Some(value))
    }

    /// Adds the settings of `previous`, and records that they stay until the entry states a `security.protocol`.
    #[must_use]
    pub fn retaining(&self, previous: &Self) -> Self {
        let mut entry = self.restored_from(previous);
        entry.document.set_text(&MARKER, Some(RETAINED));
        entry
    }

    /// Whether this is the result of [`retaining`](Self::retaining).
    pub fn is_retained(&self) -> bool {
        self.text(&MARKER).as_deref() == Some(RETAINED)
    }
}
