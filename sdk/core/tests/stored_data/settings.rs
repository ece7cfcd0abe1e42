//! The backups of the settings that ZMS's console erases.

use zms_core::metadata::{
    Format, path,
    settings::{EntrySettings, backup_path},
};

#[test]
fn backups_are_read_whole_and_written_unchanged() {
    for (release, parent, count) in [
        ("0.1.1", path::CLUSTERS, 5),
        ("0.1.1", path::TOPICS, 4),
        ("0.1.1", path::GROUPS, 1),
        ("0.1.2", path::CLUSTERS, 3),
        ("0.1.3", path::GROUPS, 2),
        ("0.1.4", path::CLUSTERS, 2),
    ] {
        for format in [Format::Json, Format::Properties] {
            let path = format!("{parent}/{format}");
            let entry = EntrySettings::of_entry(&path, crate::znode(release, &path).as_bytes()).unwrap();
            assert!(!entry.may_be_rewritten(), "the marker of {path} is not recognized");

            let path = backup_path(&path).unwrap();
            let data = crate::znode(release, &path);
            let backup = entry.parse_backup(&path, data.as_bytes()).unwrap().unwrap();
            assert_eq!(backup.values().len(), count, "{data}");
            assert_eq!(backup.values(), entry.values());
            assert_eq!(entry.encode_backup(), data);
        }
    }
}
