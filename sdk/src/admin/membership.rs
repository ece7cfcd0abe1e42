//! Matches a group's registrations with the members that the brokers report.

use zms_core::registration::RegistrationName;

use crate::engine::port::GroupMember;

/// Describes the registered consumers that are not members of their group; `None` if the group has enough members.
///
/// `registrations` are node names, without those of broadcast instances. Where instances cannot be told apart, such as Java
/// consumers on one host, the description names all candidates: `1 of a at 10.0.0.1, b at 10.0.0.1`.
pub fn absent_consumers(registrations: &[&str], members: &[GroupMember]) -> Option<String> {
    let absent = registrations.len().checked_sub(members.len()).filter(|count| *count > 0)?;
    let names: Vec<_> = registrations.iter().map(|node| RegistrationName::parse(node)).collect();
    // The SDK's default `client.id` is its instance name. Other consumers are matched by address.
    let by_name =
        |name: &RegistrationName| members.iter().filter(|member| member.client_id == name.instance).count();
    let unnamed: Vec<_> =
        members.iter().filter(|member| names.iter().all(|name| name.instance != member.client_id)).collect();
    let is_candidate = |name: &&RegistrationName| match by_name(name) {
        0 => {
            let registered = names.iter().filter(|other| other.ip == name.ip && by_name(other) == 0).count();
            unnamed.iter().filter(|member| is_at(member, &name.ip)).count() < registered
        }
        present => present < names.iter().filter(|other| other.instance == name.instance).count(),
    };
    let candidates: Vec<_> = names.iter().filter(is_candidate).map(describe).collect();
    let list = candidates.join(", ");
    Some(if candidates.len() > absent { format!("{absent} of {list}") } else { list })
}

/// ZMS's Java client uses the `client.id` `<group>--<address>--<number>`.
fn is_at(member: &GroupMember, address: &str) -> bool {
    member.client_id.contains(&format!("--{address}--")) || member.host.rsplit('/').next() == Some(address)
}

pub(crate) fn describe(name: &RegistrationName) -> String {
    if name.instance.is_empty() { name.ip.clone() } else { format!("{} at {}", name.instance, name.ip) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_instances_are_named_as_precisely_as_client_ids_allow() {
        let registrations = [
            "10.0.0.1||rust||1||t||1",
            "10.0.0.1||one||1||t||2",
            "10.0.0.2||two||1||t||3",
            "10.0.0.2||three||1||t||4",
        ];
        let absent = |ids: &[&str]| {
            let member = |id: &&str| GroupMember {
                id: String::new(),
                client_id: (*id).to_owned(),
                host: "/10.9.9.9".to_owned(),
                partitions: Vec::new(),
            };
            absent_consumers(&registrations, &ids.iter().map(member).collect::<Vec<_>>())
        };
        let [one, two, three] = ["g--10.0.0.1--7", "g--10.0.0.2--8", "g--10.0.0.2--9"];
        assert_eq!(absent(&["custom", one, two, three]), None);
        assert_eq!(absent(&["rust", two, three]).unwrap(), "one at 10.0.0.1");
        assert_eq!(absent(&["rust", one, three]).unwrap(), "1 of two at 10.0.0.2, three at 10.0.0.2");
    }
}
