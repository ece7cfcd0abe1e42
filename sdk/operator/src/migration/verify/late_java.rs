//! Names the Java clients that may still use the source.

use zms_core::{
    migration::{Check, registration::RegistrationName},
    zmsctl,
};

use super::Migration;
use crate::{
    admin::membership,
    migration::{
        late_java::{JavaClient, left_behind},
        text::first_few,
    },
};

const NAME: &str = "java-clients";

/// The brokers do not show where a producer sends, so these are warnings.
pub(super) async fn checks(migration: &Migration<'_>) -> Vec<Check> {
    let Migration { shared, topic, state, source, .. } = *migration;
    let clients = match left_behind(&shared.registry, topic, state).await {
        Ok(clients) => clients,
        Err(error) => {
            let detail = format!("the registrations of the Java clients cannot be read: {error}");
            return vec![Check::unknown(NAME, detail, zmsctl!("migrate verify {}", topic).to_string())];
        }
    };
    let (late, unmoved): (Vec<_>, Vec<_>) = clients.into_iter().partition(|client| client.is_late);
    let check = |clients: &[JavaClient], reason: &str, remedy: String| {
        let names = first_few(clients.iter().map(describe));
        let detail = format!("Java clients may still use {source}, because {reason}: {names}");
        (!clients.is_empty()).then(|| Check::warn(NAME, detail, remedy))
    };
    let late = check(
        &late,
        "they started as the migration ended",
        format!("notify them: {}", zmsctl!("migrate resume {}", topic)),
    );
    let unmoved = check(&unmoved, "they have not restarted since the cutover", "restart them".to_owned());
    late.into_iter().chain(unmoved).collect()
}

fn describe(client: &JavaClient) -> String {
    let name = RegistrationName::parse(&client.name);
    format!("{}, started {}", membership::describe(&name), name.started_at)
}
