//! Matches a group's registrations with the members that the brokers report.

use zms_core::{consumer::assignor::MIGRATION_CLIENT_ID, migration::registration::RegistrationName};
use zms_sdk_client::engine::GroupMember;

/// Describes the registered consumers that are not members of their group; `None` if the group has enough members.
///
/// `registrations` are node names, without those of broadcast instances. Where instances cannot be told apart, such as Java
/// consumers on one host, the description names all candidates: `1 of a at 10.0.0.1, b at 10.0.0.1`.
pub fn absent_consumers(registrations: &[&str], members: &[GroupMember]) -> Option<String> {
    let names: Vec<_> = registrations.iter().map(|node| RegistrationName::parse(node)).collect();
    // A Java consumer that has lost its registration must not hide a dead one on another host.
    let may_be_registered = |member: &&GroupMember| {
        member.client_id != MIGRATION_CLIENT_ID
            && java_address(member).is_none_or(|address| names.iter().any(|name| name.ip == address))
    };
    let members: Vec<_> = members.iter().filter(may_be_registered).collect();
    let absent = registrations.len().checked_sub(members.len()).filter(|count| *count > 0)?;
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
    let candidates: Vec<_> = names.iter().filter(is_candidate).collect();
    let list = candidates.iter().copied().map(describe).collect::<Vec<_>>().join(", ");
    if candidates.len() <= absent {
        return Some(list);
    }
    // A Java consumer logs its client id at every start.
    let alive =
        unnamed.iter().filter(|member| candidates.iter().any(|name| java_address(member) == Some(&name.ip)));
    let alive = alive.map(|member| member.client_id.as_str()).collect::<Vec<_>>().join(", ");
    let hint = if alive.is_empty() { alive } else { format!(" (still running: client.id {alive})") };
    Some(format!("{absent} of {list}{hint}"))
}

/// Returns the address in the `client.id` of ZMS's Java client, `<group>--<address>--<number>`.
pub(crate) fn java_address(member: &GroupMember) -> Option<&str> {
    let (rest, number) = member.client_id.rsplit_once("--")?;
    let (_, address) = rest.rsplit_once("--")?;
    (number.parse::<u32>().is_ok() && address.parse::<std::net::IpAddr>().is_ok()).then_some(address)
}

fn is_at(member: &GroupMember, address: &str) -> bool {
    java_address(member).or_else(|| member.host.rsplit('/').next()) == Some(address)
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
        assert_eq!(
            absent(&["rust", one, three]).unwrap(),
            "1 of two at 10.0.0.2, three at 10.0.0.2 (still running: client.id g--10.0.0.2--9)"
        );
        for unregistered in ["g--10.0.0.3--1", MIGRATION_CLIENT_ID] {
            assert_eq!(absent(&["rust", unregistered, two, three]).unwrap(), "one at 10.0.0.1");
        }
    }
}
