//! Checks that commands keep the exit codes and JSON keys of the previous release.

use super::transcript::replay;

#[test]
fn errors_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/errors");
}

#[test]
fn registry_commands_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/registry");
}

#[test]
fn message_commands_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/messages");
    replay("json_keys/messages-and-dead-letters");
}

#[test]
fn migration_commands_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/migration");
    replay("json_keys/drain-and-abort");
}

#[test]
fn growth_and_copy_commands_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/growth-and-copy");
}

#[test]
fn commands_that_alter_list_and_delete_topics_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/topics");
}

#[test]
fn pool_commands_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/pools");
}

#[test]
fn commands_on_a_group_with_its_own_topics_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/group-topics");
}

#[test]
fn commands_that_adopt_a_copy_or_accept_a_loss_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/ownership");
}

#[test]
fn commands_on_plain_groups_keep_their_exit_codes_and_json_keys() {
    replay("json_keys/plain-groups");
}
