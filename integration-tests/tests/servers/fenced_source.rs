//! Readers that have only a Kafka address, on the source of a migration.

use zms_integration_tests::{
    cli::{assert_contains, deployment},
    services::Shared,
    wait::{TIMEOUT, await_some, block_on},
};
use zms_sdk::{
    Zms,
    status::{Cause, Health},
};

#[test]
fn every_kind_of_reader_is_degraded_on_a_fenced_source() {
    let fixture = deployment("");
    fixture.migrate("").expect(0);
    let (topic, other_group) = (&fixture.topic, fixture.expand("$T-all"));
    let zms = block_on(Zms::builder().kafka(Shared::get().a().bootstrap()).connect()).unwrap();
    let readers = [
        zms.standalone(topic),
        zms.subscribe(&other_group).topics([topic]).broadcast(),
        zms.subscribe(topic).topics([topic]),
    ];
    for subscription in readers.map(|reader| block_on(reader.handle_blocking(drop)).unwrap()) {
        let reason = await_some("the health names the fence", || match subscription.health() {
            Health::Degraded { causes } => causes.into_iter().find_map(|cause| match cause {
                Cause::StaleRoute { reason } => Some(reason),
                _ => None,
            }),
            _ => None,
        });
        assert_contains(&reason, "ZMS_ZK in place of ZMS_KAFKA");
    }
    block_on(zms.close(TIMEOUT)).unwrap();
}
