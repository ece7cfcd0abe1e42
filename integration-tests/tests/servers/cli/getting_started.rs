//! Runs the commands of `docs/getting-started.md`.

use zms_integration_tests::{
    cli::{Operator, Shell},
    services::{Shared, require_services},
};

#[test]
fn the_guide_commands_work() {
    if !require_services() {
        return;
    }
    let operator = Operator::new();
    Shell { operator: &operator, clusters: [Shared::get().a(), Shared::get().b()], prelude: "" }
        .follow_guide();
}
