//! Detects transactions that exceed the servers' `jute.maxbuffer`.
//!
//! A server does not tell its limit and answers a larger request by closing the connection, which looks like an outage.
//! After such a loss, the next large transaction is preceded by a read of the same size. If those reads lose the connection
//! as well, the transaction is refused without being sent.

use parking_lot::Mutex;

use crate::registry::port::RegistryError;

/// No usable server refuses a request of this size.
const ALWAYS_FITS: usize = 1024;
/// The number of lost probes that rules out a coincidence.
const PROBES: u32 = 2;

/// The evidence about the limit. It is shared by all connections of one client.
#[derive(Debug, Default)]
pub(super) struct RequestLimit(Mutex<Option<Suspect>>);

#[derive(Debug, Clone, Copy)]
struct Suspect {
    size: usize,
    lost_probes: u32,
}

impl RequestLimit {
    /// Returns the size of the probe that has to precede a transaction of `size` bytes.
    pub(super) fn probe_for(&self, size: usize) -> Option<usize> {
        self.0.lock().map(|suspect| suspect.size).filter(|suspect| size >= *suspect)
    }

    pub(super) fn transaction_lost(&self, size: usize) {
        let mut suspect = self.0.lock();
        if size > ALWAYS_FITS && suspect.is_none_or(|suspect| size < suspect.size) {
            *suspect = Some(Suspect { size, lost_probes: 0 });
        }
    }

    pub(super) fn probe_answered(&self) {
        *self.0.lock() = None;
    }

    /// Fails once the size is certain to be the cause.
    pub(super) fn probe_lost(&self, size: usize) -> Result<(), RegistryError> {
        let mut suspect = self.0.lock();
        let Some(suspect) = suspect.as_mut() else { return Ok(()) };
        suspect.lost_probes = suspect.lost_probes.saturating_add(1);
        if suspect.lost_probes < PROBES {
            return Ok(());
        }
        let reason = format!(
            "a transaction of {size} bytes exceeds ZooKeeper's request limit; raise jute.maxbuffer on all servers"
        );
        Err(RegistryError::Invalid { reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_not_taken_for_a_size_limit() {
        let limit = RequestLimit::default();
        limit.transaction_lost(5000);
        assert_eq!((limit.probe_for(4999), limit.probe_for(6000)), (None, Some(5000)));
        assert!(limit.probe_lost(5000).is_ok());
        limit.probe_answered();
        assert_eq!(limit.probe_for(6000), None);
    }
}
