//! Decides whether the copy that a migration has left on a cluster may be deleted.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use zms_core::{
    migration::{DeletionLock, Owner},
    zmsctl,
};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::AdminError,
    migration::{
        Check, FenceKind,
        hand_over::{self, HandOver},
    },
};

use crate::{
    error::CommandError,
    ops::{
        CONCURRENCY,
        backlog::stranded::clusters_of,
        inventory::{
            Cluster, Inventory, Removal, Topic, TopicCopy,
            loss::{self, Kind, Loss},
        },
        problem::Problem,
        removal::{AUTO_CREATION, DISABLE_AUTO_CREATION, check_consumers, check_deletable, lock, unknown},
    },
    text::first_few,
};

const ROUTES: &str = "registry";
const OWNER: &str = "owner";
const FENCE: &str = "write-fence";
const CONSUMED: &str = "consumed";
const TARGET: &str = "current-cluster";
const OWN_TOOLS: &str = "delete it with the cluster's own tools once you know that none does";

/// The risks that the operator has accepted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Overrides {
    pub(crate) auto_creation: bool,
    pub(crate) loss: bool,
}

/// A migration that has not ended yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Prospect {
    /// `None` if it is not known yet.
    pub(crate) fence: Option<FenceKind>,
    pub(crate) copies_history: bool,
}

/// The facts about one topic on one cluster.
pub(crate) struct Retirement {
    pub(crate) topic: TopicName,
    pub(crate) cluster: ClusterName,
    /// `None` if it was not read.
    pub(super) basis: Option<DeletionLock>,
    /// `None` if the topic does not exist on the cluster, or a check says why it was not read.
    pub(crate) copy: Option<TopicCopy>,
    pub(crate) checks: Vec<Check>,
    pub(crate) losses: Vec<Loss>,
    /// The unreplayed dead letters, which move to the topic's current cluster first.
    pub(crate) letters: Vec<Loss>,
}

/// Examines topics on one cluster.
pub(crate) struct Examiner<'a> {
    pub(crate) inventory: &'a Inventory<'a>,
    pub(crate) cluster: &'a ClusterName,
    pub(crate) overrides: Overrides,
}

impl Examiner<'_> {
    /// Checks the copies that finished migrations have left. Fails if the cluster cannot be read at all.
    pub(crate) async fn former(&self, topics: &[TopicName]) -> Result<Vec<Retirement>, Problem> {
        let registry = self.inventory.admin.registry();
        let locks = stream::iter(topics).map(|topic| lock::read(registry, topic)).buffered(CONCURRENCY);
        let locks: Vec<_> = locks.collect().await;
        self.inventory.users().await?;
        self.inventory.cluster(self.cluster).await?;
        let examined = stream::iter(topics.iter().zip(locks)).map(|(topic, basis)| async move {
            let mut retirement = self.unexamined(topic);
            let checked = match basis {
                Ok(basis) => {
                    retirement.basis = Some(basis);
                    Box::pin(self.check_former(&mut retirement)).await
                }
                Err(error @ AdminError::Moving { .. }) => Err(Check::block(
                    ROUTES,
                    error.to_string(),
                    zmsctl!("migrate status {}", topic).to_string(),
                )),
                Err(error) => Err(unknown(ROUTES, &error.into())),
            };
            retirement.checks.extend(checked.err());
            retirement
        });
        Ok(examined.buffered(CONCURRENCY).collect().await)
    }

    /// Predicts the checks of a copy that a migration is going to leave.
    pub(crate) async fn prospective(&self, topic: &TopicName, prospect: Prospect) -> Retirement {
        let mut retirement = self.unexamined(topic);
        let read = async { self.inventory.copy(&self.inventory.topic(topic).await?, self.cluster).await };
        match read.await {
            Ok(Some(copy)) => {
                let record = &copy.topic.record;
                // A migration that is resumed keeps its options.
                let prospect = if record.is_running() {
                    let fence = record.write_fence(self.cluster).map(|fence| fence.kind());
                    Prospect { fence, copies_history: record.history_copy.is_some() }
                } else {
                    prospect
                };
                if prospect.fence == Some(FenceKind::Unfenced) {
                    let detail = format!(
                        "{topic} will stay unfenced on {}, so a producer may still use it there",
                        self.cluster
                    );
                    retirement.checks.push(Check::block(FENCE, detail, OWN_TOOLS));
                }
                let removal = Removal::AfterMigration { copies_history: prospect.copies_history };
                Box::pin(self.check_contents(&mut retirement, copy, removal)).await;
            }
            Ok(None) => {}
            Err(problem) => retirement.checks.push(unknown(FENCE, &problem)),
        }
        retirement
    }

    pub(super) fn unexamined(&self, topic: &TopicName) -> Retirement {
        Retirement {
            topic: topic.clone(),
            cluster: self.cluster.clone(),
            basis: None,
            copy: None,
            checks: Vec::new(),
            losses: Vec::new(),
            letters: Vec::new(),
        }
    }

    /// Fails with a check after which the others would be meaningless.
    async fn check_former(&self, retirement: &mut Retirement) -> Result<(), Check> {
        let cluster = self.cluster;
        let topic = self.inventory.topic(&retirement.topic).await.map_err(|it| unknown(ROUTES, &it))?;
        let home = self.check_routes(&topic).await?;
        let detail = format!("the topic is on {home}, and no entry of it names {cluster}");
        retirement.checks.push(Check::pass(ROUTES, detail));
        let Some(copy) = self.inventory.copy(&topic, cluster).await.map_err(|it| unknown(FENCE, &it))? else {
            // This tells a repeated command from one that names the wrong cluster.
            let detail = format!(
                "{} does not exist on {cluster}, and no recorded migration has left it there",
                topic.name
            );
            return (topic.was_on(cluster) || topic.is_adopted_on(cluster))
                .then_some(())
                .ok_or_else(|| Check::block(ROUTES, detail, "check the cluster's name"));
        };
        let owner = self.inventory.owner(&copy).await.map_err(|it| unknown(OWNER, &it))?;
        retirement.checks.push(self.check_fence(&copy, owner).await);
        if owner == Owner::Other {
            let detail = format!("nothing shows that the topic of this name on {cluster} is ours");
            return Err(Check::block(OWNER, detail, "ask the cluster's other users"));
        }
        retirement.checks.push(self.check_target(&copy, &home).await);
        retirement.checks.extend(check_consumers(CONSUMED, &copy).await);
        retirement.checks.extend(self.check_plain_groups(&topic.name).await);
        self.check_contents(retirement, copy, Removal::Whole { survivors: &[home] }).await;
        Ok(())
    }

    /// Returns the topic's current cluster.
    async fn check_routes(&self, topic: &Topic) -> Result<ClusterName, Check> {
        let cluster = self.cluster;
        let name = &topic.name;
        let block = |detail: String, remedy: String| Err(Check::block(ROUTES, detail, remedy));
        let Some(entry) = &topic.entry else {
            return block(format!("topic {name} is not in the registry"), "check its name".to_owned());
        };
        let groups = self.inventory.users().await.map_err(|it| unknown(ROUTES, &it))?.groups_of(name);
        if topic.is_routed_to(cluster) {
            block(
                format!("producers send to {name} on {cluster}"),
                format!("migrate it first: {}", zmsctl!("topic migrate {} --to CLUSTER", name)),
            )
        } else if topic.has_standby(cluster) {
            block(
                format!("{cluster} is the standby of {name}"),
                zmsctl!("topic set {} --no-standby", name).to_string(),
            )
        } else if let Some((group, _)) =
            groups.iter().find(|(_, meta)| clusters_of(&meta.cluster, meta.gate.as_ref()).contains(cluster))
        {
            block(
                format!("group {group} reads {name} from {cluster}"),
                zmsctl!("doctor --topic {}", name).to_string(),
            )
        } else {
            Ok(entry.cluster.clone())
        }
    }

    async fn check_fence(&self, copy: &TopicCopy, owner: Owner) -> Check {
        let cluster = self.cluster;
        let Topic { name, record, .. } = &*copy.topic;
        // RocketMQ's brokers accept writes to a topic that is only read-only.
        let is_complete = record.has_fenced(cluster)
            && record.write_fence(cluster).and_then(|fence| fence.seal).is_none_or(|seal| seal.is_sealed);
        // A migration lifts the seal of a dead-letter topic, and an operator that of a copy with late
        // readers.
        let is_unchanged = copy.topic.history.left(cluster).is_some_and(|past| past.final_to == copy.ends());
        let has_dead_letters =
            self.inventory.users().await.is_ok_and(|it| it.dead_letters_in(name).is_some());
        let is_open_for_reading = owner == Owner::Ours
            && !copy.cluster.brokers.capabilities().readable_when_fenced
            && (is_unchanged || has_dead_letters);
        let is_former_standby = owner == Owner::Ours
            && !copy.topic.was_migrated_on(cluster)
            && copy.ends().iter().all(|end| *end == 0);
        match self.inventory.migrator.is_fully_fenced(name, cluster).await {
            Ok(true) if is_complete => {
                Check::pass(FENCE, format!("every leader on {cluster} rejects writes"))
            }
            Ok(_) if is_former_standby => {
                Check::pass(FENCE, format!("the topic has never been used on {cluster}"))
            }
            Ok(_) if is_open_for_reading && !has_dead_letters => Check::warn(
                FENCE,
                format!("the topic is open on {cluster}, although nothing has been sent there since it left"),
                format!("make sure that no producer is still configured for {cluster}"),
            ),
            Ok(_) if is_open_for_reading => {
                Check::pass(FENCE, format!("the topic is open on {cluster} so that it can be read"))
            }
            Ok(_) => {
                let detail = format!(
                    "no migration keeps {name} fenced on {cluster}, so a producer may still use it there"
                );
                Check::block(FENCE, detail, OWN_TOOLS)
            }
            Err(error) => unknown(FENCE, &CommandError::from(error).into()),
        }
    }

    /// Names the plain groups that would start on the deleted copy.
    async fn check_plain_groups(&self, topic: &TopicName) -> Vec<Check> {
        let states = match self.inventory.migrator.hand_overs(topic).await {
            Ok(states) => states,
            Err(error) => return vec![unknown(hand_over::CHECK, &CommandError::from(error).into())],
        };
        let check = |it: HandOver| {
            // Without unread records, it may still have retries there, or read other topics.
            let verdict = if it.drained || self.overrides.loss { Check::warn } else { Check::block };
            verdict(hand_over::CHECK, it.to_string(), it.remedy.unwrap_or_default())
        };
        let staying = states
            .into_iter()
            .filter(|it| it.cluster == *self.cluster && it.unread.is_none_or(|count| count == 0));
        staying.map(check).collect()
    }

    /// The former copy must not be the only one.
    async fn check_target(&self, copy: &TopicCopy, home: &ClusterName) -> Check {
        let topic = &copy.topic.name;
        let read = async {
            let brokers = Arc::clone(&self.inventory.cluster(home).await?.brokers);
            Ok::<_, Problem>((brokers.id == copy.cluster.brokers.id, brokers.topic(topic).await?))
        };
        let remedy = zmsctl!("doctor --topic {}", topic).to_string();
        match read.await {
            Ok((true, _)) => {
                Check::block(TARGET, format!("{} and {home} are the same brokers", self.cluster), remedy)
            }
            Ok((_, Some(info))) if info.leaderless.is_empty() => {
                Check::pass(TARGET, format!("the topic is available on {home}"))
            }
            Ok(_) => {
                let detail = format!("the topic is missing on {home}, or has partitions without a leader");
                Check::block(TARGET, detail, remedy)
            }
            Err(problem) => unknown(TARGET, &problem),
        }
    }

    /// Runs the checks that a plan can make before the migration too.
    async fn check_contents(&self, retirement: &mut Retirement, copy: TopicCopy, removal: Removal<'_>) {
        let Retirement { topic, cluster, checks, losses, letters, .. } = retirement;
        checks.extend(check_deletable(&copy).await);
        checks.push(check_auto_creation(&copy.cluster, self.overrides.auto_creation).await);
        checks.extend(self.check_java_producers(&copy).await);
        match self.inventory.losses(&copy, removal).await {
            Ok(found) => (*letters, *losses) = found.into_iter().partition(|it| it.kind == Kind::DeadLetters),
            Err(problem) => checks.push(unknown(CONSUMED, &problem)),
        }
        for loss in &*losses {
            let command = zmsctl!("topic retire {} --cluster {}", topic, cluster)
                .flag("--accept-auto-creation", self.overrides.auto_creation)
                .fixed("--accept-loss");
            checks.push(if self.overrides.loss {
                Check::warn(CONSUMED, format!("{loss} on {cluster} will be lost"), &loss.remedy)
            } else {
                let remedy = format!("{}. To accept the loss: {command}", loss.remedy);
                Check::block(CONSUMED, format!("{loss} on {cluster} would be lost"), remedy)
            });
        }
        if !letters.is_empty() {
            let detail = format!("{} will move to the topic's current cluster", loss::listed(letters));
            checks.push(Check::pass(CONSUMED, detail));
        }
        if checks.iter().all(|check| check.name != CONSUMED) {
            checks.push(Check::pass(CONSUMED, format!("no record on {cluster} is unhandled")));
        }
        retirement.copy = Some(copy);
    }

    /// ZMS's client can miss a migration and stay registered, which `--accept-auto-creation` does not cover.
    async fn check_java_producers(&self, copy: &TopicCopy) -> Option<Check> {
        if !self.overrides.auto_creation || matches!(copy.cluster.creates_topics().await, Ok(false)) {
            return None;
        }
        let producers = match self.inventory.admin.producers(&copy.topic.name).await {
            Ok(producers) => producers,
            Err(error) => return Some(unknown(AUTO_CREATION, &error.into())),
        };
        let java: Vec<_> =
            producers.iter().filter(|it| it.proto.is_none()).map(|it| it.node.as_str()).collect();
        let detail = format!(
            "Java producers are registered, and one that still sends to {} would create the topic again: {}",
            self.cluster,
            first_few(&java)
        );
        let verdict = if self.overrides.loss { Check::warn } else { Check::block };
        let remedy = format!(
            "{DISABLE_AUTO_CREATION}, or restart them and run `zmsctl topic retire` with --accept-loss"
        );
        (!java.is_empty()).then(|| verdict(AUTO_CREATION, detail, remedy))
    }
}

pub(crate) async fn check_auto_creation(cluster: &Cluster, is_accepted: bool) -> Check {
    let name = cluster.name();
    let detail = format!(
        "the brokers of {name} create missing topics, so a producer that has missed the migration would create this \
         one again, and its records would be acknowledged and never consumed"
    );
    match cluster.creates_topics().await {
        Ok(false) => Check::pass(AUTO_CREATION, format!("the brokers of {name} create no missing topics")),
        Ok(true) if is_accepted => Check::warn(AUTO_CREATION, detail, DISABLE_AUTO_CREATION),
        Ok(true) => {
            let remedy = format!(
                "{DISABLE_AUTO_CREATION}, or add --accept-auto-creation if every producer uses this SDK \
                 or no longer connects to {name}"
            );
            Check::block(AUTO_CREATION, detail, remedy)
        }
        Err(problem) if is_accepted => Check::warn(AUTO_CREATION, problem.to_string(), DISABLE_AUTO_CREATION),
        Err(problem) => unknown(AUTO_CREATION, &problem),
    }
}
