//! Runs the commands of `docs/getting-started.md`.

use zms_integration_tests::{
    cli::{Operator, Shell},
    services::Shared,
};

#[test]
fn the_guide_commands_work() {
    let operator = Operator::new();
    Shell { operator: &operator, clusters: [Shared::get().a(), Shared::get().b()], prelude: "" }
        .follow_guide();
}
