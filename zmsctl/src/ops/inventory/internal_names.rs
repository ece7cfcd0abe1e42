//! Recognizes the names under which brokers and the services around them usually keep their state.

/// The prefixes of the topics that Kafka and the services around it keep their own state in.
const INTERNAL_PREFIXES: [&str; 3] = ["__", "_schemas", "_confluent"];
/// The default names of the topics in which Kafka Connect keeps its state.
const INTERNAL_NAMES: [&str; 3] = ["connect-configs", "connect-offsets", "connect-status"];

pub(crate) fn has_internal_name(name: &str) -> bool {
    let is_mirror_makers =
        (name.starts_with("mm2-") && name.ends_with(".internal")) || name.ends_with(".checkpoints.internal");
    is_mirror_makers
        || INTERNAL_NAMES.contains(&name)
        || INTERNAL_PREFIXES.iter().any(|it| name.starts_with(it))
}
