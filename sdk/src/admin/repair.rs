//! Lets an edit replace the invalid values of an entry.

use zms_core::metadata::Repairable;

use super::{
    Admin, AdminError,
    store::{Found, Kind},
};
use crate::settings;

impl Admin {
    /// Reads an entry to apply `change` to. If it has invalid fields and `change` assigns all of them, they are read as
    /// placeholders. No value is ever guessed: after any other change the entry stays unreadable.
    pub(super) async fn find_for_edit<K: Kind + Repairable>(
        &self,
        name: &str,
        mut change: impl FnMut(&mut K),
    ) -> Result<Found<K>, AdminError> {
        let error = match self.store.find(name).await {
            Err(error @ AdminError::Unreadable(_)) => error,
            other => return other,
        };
        let path = K::path(name);
        let Some(node) = self.store.registry().read(&path).await? else { return Err(error) };
        let entry = settings::restore(self.store.registry(), &path, node).await?;
        let Some([one, other]) = K::with_placeholders(&path, &entry.node.data) else { return Err(error) };
        let (Some(one), Some(other)) = (K::parse(&path, &one)?, K::parse(&path, &other)?) else {
            return Err(error);
        };
        let [changed, other_changed] = [one.clone(), other.clone()].map(|mut meta| {
            change(&mut meta);
            meta.encode()
        });
        if changed != other_changed {
            return Err(error);
        }
        // An edit that changes nothing is not written.
        let meta = if one.encode() == changed { other } else { one };
        Ok(Found {
            meta,
            version: entry.node.version,
            is_restored: !entry.erased.is_empty(),
            is_downgraded: entry.is_downgraded(&path),
        })
    }
}
