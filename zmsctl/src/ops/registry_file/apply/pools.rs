//! Chooses clusters for the topics that name a pool, and standbys for those that ask for any.

use std::collections::{BTreeMap, btree_map::Entry};

use zms_core::placement::Unit;
use zms_sdk_client::{ClusterName, TopicName, registry::port::SharedRegistry};
use zms_sdk_operator::admin::Admin;

use super::{plan::Plan, step::Edit};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        placement::{self, PoolLoad, settings_of},
        problem::Problem,
        registry::{dry_run::DryRun, snapshot::Snapshot},
        registry_file::file::{RegistryFile, TopicTable},
    },
};

struct Chooser<'a> {
    context: &'a Context,
    /// The registry with the file's clusters, which may form the pool.
    admin: Admin,
    snapshot: Snapshot,
    /// `false` with `--no-broker-checks`.
    may_connect: bool,
    /// Each pool is measured once, and then counts the topics that were placed in it.
    loads: BTreeMap<String, Result<PoolLoad, Problem>>,
}

/// Fills in the `cluster` and the `standby` of each table that leaves them to a pool, or its `problem`.
pub(crate) async fn place(
    context: &Context,
    file: &mut RegistryFile,
    may_connect: bool,
) -> Result<(), CommandError> {
    if file.topics.values().all(|(_, table)| !table.placement.is_requested()) {
        return Ok(());
    }
    let admin = Admin::new(with_clusters_of(file, context.registry().await?).await?);
    let snapshot = Snapshot::read(admin.registry()).await?;
    let mut chooser = Chooser { context, admin, snapshot, may_connect, loads: BTreeMap::new() };
    for (name, (_, table)) in file.topics.iter_mut().filter(|(_, (_, table))| table.placement.is_requested())
    {
        table.placement.problem = chooser.place(name, table).await.err();
    }
    Ok(())
}

async fn with_clusters_of(
    file: &RegistryFile,
    registry: SharedRegistry,
) -> Result<SharedRegistry, CommandError> {
    let admin = Admin::new(DryRun::over(registry.clone()));
    for step in Plan::new(file, registry, None).await?.steps.iter().filter(|step| step.problem.is_none()) {
        if let Some(edit @ Edit::Cluster(..)) = &step.edit {
            // The plan that follows reports any error.
            let _ = edit.write(&admin).await;
        }
    }
    Ok(admin.registry().clone())
}

impl Chooser<'_> {
    async fn place(&mut self, name: &TopicName, table: &mut TopicTable) -> Result<(), Problem> {
        let entry = self.snapshot.topics.get(name)?.cloned();
        if let Some(pool) = table.placement.pool.clone() {
            table.cluster = Some(match &entry {
                Some(entry) if self.pool_of(&entry.cluster)?.as_ref() == Some(&pool) => entry.cluster.clone(),
                Some(entry) => {
                    return Err(Problem::refused(format!(
                        "is on cluster {}, which is not in pool {pool}; correct the file, or migrate it",
                        entry.cluster
                    )));
                }
                None => self.choose_cluster(name, &pool, table).await?,
            });
        }
        if table.placement.needs_standby {
            let current = entry.as_ref().and_then(|entry| self.snapshot.standby_of(name, entry));
            table.standby = match current {
                Some(standby) => Some(standby),
                None => self.choose_standby(name, entry.is_some(), table).await?,
            };
        }
        Ok(())
    }

    fn pool_of(&self, cluster: &ClusterName) -> Result<Option<String>, Problem> {
        Ok(self
            .snapshot
            .clusters
            .get(cluster)?
            .map(settings_of)
            .transpose()?
            .and_then(|settings| settings.pool))
    }

    async fn load(&mut self, pool: &str) -> Result<&mut PoolLoad, Problem> {
        let load = match self.loads.entry(pool.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(PoolLoad::read(self.context, &self.admin, pool, None).await.map_err(Into::into))
            }
        };
        load.as_mut().map_err(|problem| problem.clone())
    }

    async fn choose_cluster(
        &mut self,
        name: &TopicName,
        pool: &str,
        table: &mut TopicTable,
    ) -> Result<ClusterName, Problem> {
        let request = table.request.as_ref();
        let request =
            request.ok_or_else(|| Problem::refused("is new, so `pool` needs `partitions`".to_owned()))?;
        if !self.may_connect {
            // Any cluster of the pool serves to validate the rest. The request keeps the step from being
            // applied.
            let clusters = self.snapshot.clusters.readable().filter_map(|(name, _)| name.parse().ok());
            let mut members =
                clusters.filter(|name| self.pool_of(name).ok().flatten().as_deref() == Some(pool));
            table
                .placement
                .reasons
                .push("the cluster is an example, because the brokers were not asked".to_owned());
            return Ok(members.next().ok_or_else(|| placement::no_such_pool(pool))?);
        }
        let load = self.load(pool).await?;
        // An earlier run may have created the topic, and failed to register it.
        if let Some(holder) = load.holder_of(name) {
            table.placement.reasons.push(format!("{holder}: chosen, because the topic exists there"));
            return Ok(holder.clone());
        }
        let choice = load.choose_for(request, &load.demand_of(request)).await;
        table.placement.reasons.extend(choice.lines());
        Ok(choice.cluster()?.clone())
    }

    async fn choose_standby(
        &mut self,
        name: &TopicName,
        is_registered: bool,
        table: &mut TopicTable,
    ) -> Result<Option<ClusterName>, Problem> {
        let Some(cluster) = table.cluster.clone() else { return Ok(None) };
        let no_pool = || Problem::refused(format!("cluster {cluster} is in no pool; name the standby"));
        let pool = self.pool_of(&cluster)?.ok_or_else(no_pool)?;
        if !self.may_connect {
            table
                .placement
                .reasons
                .push("no standby is chosen, because the brokers were not asked".to_owned());
            return Ok(None);
        }
        let context = self.context;
        let load = self.load(&pool).await?;
        let demand = match &table.request {
            _ if is_registered => load.demand_of_standbys(std::slice::from_ref(name)),
            Some(request) => load.demand_of(request),
            None => {
                return Err(Problem::refused("is new, so `standby = true` needs `partitions`".to_owned()));
            }
        };
        let demand = Unit { excluded: load.index_of(&cluster).into_iter().collect(), ..demand };
        let choice = load.choose_for_standbys(context, std::slice::from_ref(name), &demand).await?;
        table.placement.reasons.extend(choice.lines().iter().map(|line| format!("standby {line}")));
        Ok(Some(choice.cluster()?.clone()))
    }
}
