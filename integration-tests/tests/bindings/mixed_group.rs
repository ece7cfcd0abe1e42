//! Go, Python and Rust services produce to one topic, and share one group.

use std::path::Path;

use tokio::task::block_in_place;
use zms_integration_tests::{
    cli::Operator,
    deployment::Deployment,
    guarantees::Check,
    multiprocess::{Process, ProcessWorkload},
    services::{KafkaCluster, Shared},
    wait::await_that,
};

use crate::{
    host::{Host, dist},
    programs::{Program, prepare},
};

const PRODUCERS: [&str; 3] = ["rust-producer", "go-producer", "python-producer"];

/// A topic that has migrated from `a` to `b` and grown there, under load.
struct Services {
    workload: ProcessWorkload,
    operator: Operator,
    producers: Vec<Process>,
    members: Vec<Process>,
    _keep: (Deployment, [Program; 3]),
}

impl Services {
    async fn start(target: &KafkaCluster) -> Self {
        let rust = block_in_place(|| Program::rust(include_str!("service.rs")));
        let shared = block_in_place(Shared::get);
        let clusters = [("a", shared.a()), ("b", target), ("c", shared.b())];
        let deployment = Deployment::on(shared.zookeeper(), &clusters).await;
        let workload =
            ProcessWorkload::new(Path::new(env!("CARGO_BIN_EXE_migrations")), &deployment, 8, 1).await;
        let (topic, group) = (workload.topic().to_string(), workload.groups()[0].to_string());
        let registry = deployment.connect_string().to_owned();
        let go = block_in_place(|| Program::go(include_str!("service.go")));
        let python = Program::python(include_str!("service.py"));
        let launch = async |program: &Program, name: &str, role: &str| {
            let group = (role != "produce").then(|| group.clone());
            let target = group.clone().unwrap_or_else(|| topic.clone());
            let command = |journal| {
                let mut command = program.command(&registry);
                command.args([role, &target, name]).arg::<std::path::PathBuf>(journal);
                command
            };
            workload.launch(name, group, command).await
        };
        let members = vec![
            launch(&rust, "rust-member", "consume").await,
            launch(&go, "go-member", "consume").await,
            launch(&python, "python-member", "consume").await,
            launch(&python, "asyncio-member", "consume-async").await,
        ];
        let producers = vec![
            launch(&rust, PRODUCERS[0], "produce").await,
            launch(&go, PRODUCERS[1], "produce").await,
            launch(&python, PRODUCERS[2], "produce").await,
        ];
        let services = Self {
            workload,
            operator: Operator { registry },
            producers,
            members,
            _keep: (deployment, [rust, go, python]),
        };
        services.workload.until_handled(500, "a").await;
        for change in ["topic migrate $T --to b", "topic grow $T --partitions 12"] {
            services.zmsctl(change);
            services.workload.until_handled(500, "b").await;
        }
        services
    }

    /// Runs the released `zmsctl`.
    fn zmsctl(&self, line: &str) -> String {
        let script = format!("T={}; ZMS_ZK={} zmsctl {line}", self.workload.topic(), self.operator.registry);
        block_in_place(|| Host::get().shell(&dist(), &script).expect(0).stdout)
    }

    /// Returns the number of failed sends. A member fails unless it has handled messages on `a` and `b`.
    async fn check(self, last_cluster: &str, guarantees: &[Check]) -> u64 {
        for producer in self.producers {
            producer.finish().await;
        }
        self.workload.until_all_handled().await;
        for member in self.members {
            member.finish().await;
        }
        let report = self.workload.check(guarantees);
        println!("{report}");
        report.groups.values().for_each(|group| group.verdict.clone().unwrap());
        assert!(PRODUCERS.iter().all(|producer| report.acknowledged_to(producer, last_cluster) > 0));
        report.failed.count + report.unknown.count
    }
}

#[test]
fn a_migration_and_growth_lose_repeat_and_reorder_nothing() {
    prepare();
    let target = KafkaCluster::start(1).unwrap();
    let failures = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(async { Services::start(&target).await.check("b", Check::CLEAN_BY_KEY).await });
    assert_eq!(failures, 0);
}

#[test]
fn a_failover_after_that_loses_nothing() {
    prepare();
    let target = KafkaCluster::start(1).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let services = Services::start(&target).await;
        services.zmsctl("topic set $T --standby c --wait 60s");
        let _controller = services.operator.background(&["serve", "--listen", "127.0.0.1:0"]);
        let is_protected = || services.zmsctl("topic show $T -o json --wait 30s").contains("\"protected\"");
        block_in_place(|| await_that("the topic is protected", is_protected));
        target.kill();
        services.workload.until_handled(1000, "c").await;
        block_in_place(|| target.restart()).unwrap();
        services.check("c", Check::ALWAYS).await;
    });
}
