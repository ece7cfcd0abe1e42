//! The notes on a topic's copies and the lock of a deletion, which version 0.1.3 added.

use serde_json::Value;
use zms_core::migration::{CopyNote, DeletionLock, Record};

const ORDERS: &str = "/zms/migration/compat-orders";

#[test]
fn notes_on_copies_are_read_and_written_as_released() {
    let orders: Value = crate::znode("0.1.3", ORDERS).parse().unwrap();
    let topic_id = orders["copies"]["b"]["topicId"].as_str().unwrap().to_owned();
    for (path, cluster, note) in [
        (ORDERS, "a", CopyNote::Retired),
        (ORDERS, "b", CopyNote::Adopted(Some(topic_id))),
        ("/zms/migration/compat-imported", "a", CopyNote::Imported),
    ] {
        let cluster = cluster.parse().unwrap();
        let data = crate::znode("0.1.3", path);
        let mut record = Record::parse(path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(record.copy_note(&cluster).as_ref(), Some(&note));

        record.set_copy_note(&cluster, Some(&note));
        let written: Value = serde_json::from_slice(&record.encode()).unwrap();
        assert_eq!(written, data.parse::<Value>().unwrap());
    }
}

#[test]
fn the_lock_of_a_deletion_has_its_released_path_and_data() {
    let prefix = DeletionLock::path(&"compat-orders".parse().unwrap(), "");
    let (path, data) =
        crate::znodes("0.1.3").into_iter().find(|(path, _)| path.starts_with(&prefix)).unwrap();
    assert!(DeletionLock::is_node(path.rsplit_once('/').unwrap().1));
    assert_eq!(data.as_bytes(), DeletionLock::DATA);
}
