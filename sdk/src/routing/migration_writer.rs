//! What a client says in the registry of its part in a move: its acknowledgement in its own node, and the writes that
//! take the move on.

use std::sync::{Arc, Weak};

use zms_core::migration::{Write, Written, registration::RegistrationData};

use super::{entry::Entry, router::Router};
use crate::registry::{
    port::{BoxFuture, RegistryError},
    write::{commit, written},
};

/// How whoever follows a route answers in the registry.
pub(crate) trait MigrationWriter: Send + Sync {
    /// Makes the client's own node say this, as long as `session` lasts; what it said before is replaced. Written in the
    /// background, again and again until it stands, after a reconnect too.
    ///
    /// `session` is that of the route that it answers. In a later one it is passed over: that one has its own
    /// registration, which says nothing of a move before a route was read under it and answered.
    fn acknowledge(&self, session: u64, data: RegistrationData);

    /// Carries out a write, and has everything read again, whatever became of it.
    fn commit(&self, write: Write) -> BoxFuture<'_, Written>;

    /// Has everything read again: what is known may be out of date. Ends when a view is in force that was read after this
    /// call, however long that takes; `false` when there will be none any more.
    fn refresh(&self) -> BoxFuture<'_, bool>;
}

/// The voice of an entry's client, as long as its lease lives.
pub(super) struct EntryWriter {
    pub(super) router: Weak<Router>,
    pub(super) entry: Weak<Entry>,
}

impl EntryWriter {
    fn speaker(&self) -> Option<(Arc<Router>, Arc<Entry>)> {
        Some((self.router.upgrade()?, self.entry.upgrade()?))
    }
}

impl MigrationWriter for EntryWriter {
    fn acknowledge(&self, session: u64, data: RegistrationData) {
        let Some((router, entry)) = self.speaker() else { return };
        entry.state(session, data);
        router.clone().runtime.spawn(async move {
            if let Err(error) = router.say(&entry).await {
                tracing::debug!(entry = %entry.subject, %error, "an acknowledgement has to be written again");
                router.mark(&entry);
            }
        });
    }

    fn commit(&self, write: Write) -> BoxFuture<'_, Written> {
        Box::pin(async move {
            let Some((router, entry)) = self.speaker() else { return Written::Unknown };
            let written = router.write(&entry, write).await;
            router.mark(&entry);
            written
        })
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((router, entry)) = self.speaker() else { return false };
            let mut progress = entry.progress();
            let begun = entry.rounds_begun();
            router.mark(&entry);
            drop((router, entry));
            progress.wait_for(|progress| progress.confirmed > begun).await.is_ok()
        })
    }
}

impl Router {
    /// Writes the latest statement: of several tasks it does not matter which comes first.
    async fn say(&self, entry: &Entry) -> Result<(), RegistryError> {
        let mut registration = entry.registration.lock().await;
        let Some((session, data)) = entry.stated() else { return Ok(()) };
        if !registration.say(session, &data) {
            return Ok(());
        }
        let _permit = self.calls.acquire().await;
        registration.renew(&*self.registry).await
    }

    async fn write(&self, entry: &Entry, write: Write) -> Written {
        tracing::debug!(entry = %entry.subject, write = %write.purpose, "writing a step of a move");
        let _permit = self.calls.acquire().await;
        let result = commit(&*self.registry, write).await;
        if let Err(error) = &result {
            tracing::debug!(entry = %entry.subject, %error, "a write of a move did not take effect");
        }
        written(&result)
    }
}
