//! A client's registry writes during a migration: acknowledgements in its registration, and writes that advance the
//! migration.

use std::sync::{Arc, Weak};

use zms_core::{
    consumer::member_health::MemberHealth,
    migration::{AckedRanges, Write, Written, failover::ClientReport, registration::RegistrationData},
    text::escaped,
};

use super::{
    entry::Entry,
    router::Router,
    standby::{StandbyClient, TrialSignal},
};
use crate::registry::{
    port::{BoxFuture, RegistryError},
    write::{commit, written},
};

/// Writes to the registry on behalf of a producer or consumer that takes part in a migration.
pub(crate) trait MigrationWriter: Send + Sync {
    /// Replaces the data of the client's registration for the rest of `session`. The write runs in the background and
    /// is retried until it succeeds, across reconnects.
    ///
    /// `session` is that of the acknowledged route. The call is ignored in a later session, whose registration must not
    /// acknowledge anything until a route has been read in that session.
    fn acknowledge(&self, session: u64, data: RegistrationData) {
        self.acknowledge_with(session, &data, &AckedRanges::default());
    }

    /// Like [`acknowledge`](Self::acknowledge), with a paused producer's ranges.
    fn acknowledge_with(&self, session: u64, data: &RegistrationData, ranges: &AckedRanges);

    /// Returns whether the topic has a standby, so that failover controllers need the producer's reports.
    fn has_standby(&self) -> bool {
        false
    }

    /// Adds a report to the client's registration, in this and later sessions. The write runs in the background.
    fn report(&self, _report: ClientReport) {}

    /// Like [`report`](Self::report), for a member's health alone.
    fn report_health(&self, _health: MemberHealth) {}

    /// Tries the topic's standby from now on, whenever it has one. Only the first call has an effect.
    fn try_standby(&self, _client: StandbyClient) {}

    /// Applies a write and then triggers a re-read, whatever the outcome.
    fn commit(&self, write: Write) -> BoxFuture<'_, Written>;

    /// Triggers a re-read and waits, without a timeout, until a route read after this call is in use. Returns `false`
    /// if the entry was released.
    fn refresh(&self) -> BoxFuture<'_, bool>;
}

/// The [`MigrationWriter`] of an entry. It does nothing once the lease is gone.
pub(super) struct EntryWriter {
    pub(super) router: Weak<Router>,
    pub(super) entry: Weak<Entry>,
}

impl EntryWriter {
    fn upgrade(&self) -> Option<(Arc<Router>, Arc<Entry>)> {
        Some((self.router.upgrade()?, self.entry.upgrade()?))
    }

    fn change_report(&self, change: impl FnOnce(ClientReport) -> ClientReport) {
        let Some((router, entry)) = self.upgrade() else { return };
        let mut known = entry.report.lock();
        let report = Some(change(known.clone().unwrap_or_default()));
        if *known != report {
            *known = report;
            spawn_update(router, Arc::clone(&entry));
        }
    }
}

impl MigrationWriter for EntryWriter {
    fn acknowledge_with(&self, session: u64, data: &RegistrationData, ranges: &AckedRanges) {
        let Some((router, entry)) = self.upgrade() else { return };
        *entry.pending_ack.lock() = Some((session, data.to_json_with(ranges)));
        spawn_update(router, entry);
    }

    fn has_standby(&self) -> bool {
        self.entry.upgrade().is_some_and(|entry| entry.has_standby())
    }

    fn report(&self, report: ClientReport) {
        self.change_report(|known| ClientReport {
            standby: known.standby,
            health: known.health,
            kept_route: known.kept_route,
            ..report
        });
    }

    fn report_health(&self, health: MemberHealth) {
        self.change_report(|known| ClientReport { health: Some(health), ..known });
    }

    fn try_standby(&self, client: StandbyClient) {
        let Some((router, entry)) = self.upgrade() else { return };
        if entry.target.registration().is_some() && entry.standby_client.set(Arc::new(client)).is_ok() {
            router.trials.get_or_init(|| TrialSignal::start(&router)).wake.notify_one();
        }
    }

    fn commit(&self, write: Write) -> BoxFuture<'_, Written> {
        Box::pin(async move {
            let Some((router, entry)) = self.upgrade() else { return Written::Unknown };
            // The write checks versions that the restored nodes may reach again with other contents.
            if entry.keeps_route() {
                return Written::Refused;
            }
            tracing::debug!(entry = %entry.target, write = %write.purpose, "writing a migration step");
            let permit = router.calls.acquire().await;
            let result = commit(&*router.registry, write).await;
            drop(permit);
            if let Err(error) = &result {
                tracing::debug!(entry = %entry.target, error = %escaped(&error), "migration write failed");
            }
            router.mark_dirty(&entry);
            written(&result)
        })
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((router, entry)) = self.upgrade() else { return false };
            let mut status = entry.status();
            let begun = entry.rounds_begun();
            router.mark_dirty(&entry);
            drop((router, entry));
            status.wait_for(|status| status.confirmed > begun).await.is_ok()
        })
    }
}

pub(super) fn spawn_update(router: Arc<Router>, entry: Arc<Entry>) {
    router.clone().runtime.spawn(async move {
        if let Err(error) = update_registration(&router, &entry).await {
            tracing::debug!(entry = %entry.target, error = %escaped(&error),
                "cannot update the registration; retrying");
            router.mark_dirty(&entry);
        }
    });
}

/// Writes the latest acknowledgement and report, so the order in which concurrent tasks run does not matter.
pub(super) async fn update_registration(router: &Router, entry: &Entry) -> Result<(), RegistryError> {
    let mut registration = entry.registration.lock().await;
    let ack = entry.pending_ack.lock().take();
    let has_ack = ack.is_some_and(|(session, json)| registration.set_ack(session, json));
    let has_report = registration.set_report(entry.report.lock().clone());
    if !(has_ack || has_report) {
        return Ok(());
    }
    let _permit = router.calls.acquire().await;
    registration.renew(&*router.registry).await
}
