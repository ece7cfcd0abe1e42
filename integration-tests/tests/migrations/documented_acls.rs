//! The getting-started guide's commands, with exactly the ACLs of `docs/reference/access.md`.

use zms_integration_tests::{
    cli::{Operator, Shell},
    documents::project,
    services::{KafkaCluster, KafkaVersion},
};

const SERVICE: &str = "user-1";
const MIGRATOR: &str = "user-2";
const CREATOR: &str = "user-3";
const INSPECTOR: &str = "user-4";

/// Adds credentials to each cluster entry, and runs each command as the principal of its role.
const AS_ROLES: &str = r#"
zmsctl() {
    case "$1 ${2:-}" in
    verify* | produce* | consume*) user=user-1 ;;
    "topic migrate" | "topic reopen") user=user-2 ;;
    "topic create") user=user-3 ;;
    *) user=user-4 ;;
    esac
    [ "$1 ${2:-}" != "cluster add" ] || set -- "$@" --property security.protocol=SASL_PLAINTEXT --property sasl.mechanism=PLAIN \
        --property 'sasl.username=${env:KAFKA_USER}' --property 'sasl.password=${env:ZMSCTL_TEST_PASSWORD}'
    env KAFKA_USER=$user ZMS_SECRETS_ALLOW=KAFKA_USER,ZMSCTL_TEST_PASSWORD zmsctl "$@"
}
"#;

struct Clusters {
    source_version: KafkaVersion,
    source: KafkaCluster,
    target: KafkaCluster,
}

impl Clusters {
    /// Grants the documented ACLs of `role`, for a topic and a group called `name`.
    fn grant(&self, user: &str, role: &str, name: &str) {
        let page = std::fs::read_to_string(project().join("docs/reference/access.md")).unwrap();
        let page = page.replace('`', "").replace("<topic>", name).replace("<group>", name);
        let rows: Vec<_> = page.lines().filter(|line| line.starts_with(&format!("| {role} |"))).collect();
        assert!(!rows.is_empty(), "role {role} is not documented");
        for row in rows {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            for cluster in self.select(cells[2]) {
                for operation in cells[3].split(' ') {
                    cluster.acls().add(&format!("allow {user} {operation} {} {}", cells[4], cells[5]));
                }
            }
        }
    }

    fn select(&self, column: &str) -> Vec<&KafkaCluster> {
        let source_before =
            |version| (self.source_version < version).then_some(&self.source).into_iter().collect();
        match column {
            "both" => vec![&self.source, &self.target],
            "source" => vec![&self.source],
            "target" => vec![&self.target],
            "before 2.4" => source_before(KafkaVersion::V2_5),
            "before 2.8" => source_before(KafkaVersion::V2_8),
            other => panic!("unknown cluster {other}"),
        }
    }
}

fn migrate_with_documented_acls(source_version: KafkaVersion) {
    let start = |version| KafkaCluster::builder().version(version).authorizer().start().unwrap();
    let clusters =
        Clusters { source_version, source: start(source_version), target: start(KafkaVersion::Current) };
    for topic in ["orders", "smoke", "prices", "statistic_topic_*"] {
        clusters.grant(CREATOR, "setup", topic);
    }
    for (user, role) in [
        (SERVICE, "producer"),
        (SERVICE, "consumer"),
        (SERVICE, "statistics"),
        (MIGRATOR, "migration"),
        (INSPECTOR, "inspection"),
    ] {
        clusters.grant(user, role, "smoke");
        clusters.grant(user, role, "prices");
    }
    let operator = Operator::new();
    let shell =
        Shell { operator: &operator, clusters: [&clusters.source, &clusters.target], prelude: AS_ROLES };
    shell.follow_guide();

    for role in ["inspection", "--fence acl", "--copy-history"] {
        clusters.grant(MIGRATOR, role, "prices");
    }
    let prepare = "zmsctl topic create prices --cluster a --partitions 1 --register
        zmsctl group add prices --topic prices
        seq 3 | zmsctl produce prices
        zmsctl consume prices --max 3";
    shell.paste(prepare).expect(0);
    let migrate =
        "zmsctl topic migrate prices --to b --fence acl --copy-history --replica-lag 1s --linger 1s";
    let plan = shell.paste(&format!("{migrate} --plan -o json")).expect(0).json();
    // Brokers do not report the right to write to a topic that does not exist yet.
    let checks = plan["checks"].as_array().unwrap().iter().filter(|check| check["name"] != "history");
    let unknown: Vec<_> = checks.filter(|check| check["status"] == "unknown").collect();
    assert!(unknown.is_empty(), "{unknown:?}");
    shell.paste(migrate).expect(0);
    let is_fenced = || clusters.source.acls().of_topic("prices").contains(&"deny User:* write".to_owned());
    assert!(is_fenced());
    shell.paste("echo after-cutover | zmsctl produce prices").expect(0);
    let consumed = shell.paste("zmsctl consume prices --max 1").expect(0);
    assert!(consumed.stdout.contains("after-cutover"), "{consumed:?}");
    shell.paste("zmsctl topic reopen prices --cluster a").expect(0);
    assert!(!is_fenced());
}

#[test]
fn the_documented_acls_suffice_from_kafka_2_2() {
    migrate_with_documented_acls(KafkaVersion::V2_2);
}

#[test]
fn the_documented_acls_suffice_from_kafka_4_1() {
    migrate_with_documented_acls(KafkaVersion::Current);
}
