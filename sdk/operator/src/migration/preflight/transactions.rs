//! Finds transactional producers. Neither this SDK nor ZMS uses transactions, so such a producer cannot follow.

use std::collections::BTreeMap;

use zms_core::{
    metadata::name::ClusterName,
    migration::{Cause, Check, PartitionEnds, Risk},
};
use zms_sdk_client::engine::FailureKind;

use super::context::Context;
use crate::migration::text::{doctor, first_few, unreadable};

const NAME: &str = "transactions";
/// The sample of the log that is searched for transaction markers.
const SAMPLED_PARTITIONS: usize = 8;
const SAMPLED_OFFSETS: i64 = 100;

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    if context.is_forced() {
        return Vec::new();
    }
    vec![
        check(context)
            .await
            .unwrap_or_else(|error| unreadable(NAME, "the end of the log", context.source, &error)),
    ]
}

async fn check(context: &Context<'_>) -> Result<Check, String> {
    let (topic, source) = (context.topic, context.source);
    let remedy = format!(
        "stop any such producer once its transaction has ended, and point it to {} after the migration",
        context.target
    );
    let ends = context.ends(source).await?;
    let open = open_partitions(context, source, &ends).await?;
    if !open.is_empty() {
        let detail = format!(
            "a transaction is open on {source} (partitions: {}): the migration would wait for it, and the producer \
             stays on the source, where {}",
            first_few(open),
            context.effect_on_producers()
        );
        return Ok(Check::block(NAME, detail, remedy)
            .because(Cause::OpenTransaction)
            .unless_accepted(Risk::StrandedProducers));
    }
    let recent = context.written_recently().await?;
    let tails = (0..).zip(&ends).filter_map(|(partition, ends)| {
        Some((partition, (ends.high - SAMPLED_OFFSETS).max(*recent.get(&partition)?)..ends.high))
    });
    let tails: BTreeMap<_, _> = tails.take(SAMPLED_PARTITIONS).collect();
    let pass =
        Check::pass(NAME, format!("no open transaction on {source}, and no marker among the newest records"));
    if tails.is_empty() {
        return Ok(pass);
    }
    match context.has_gaps(tails).await {
        Ok(false) => Ok(pass),
        Ok(true) => {
            let detail = format!(
                "the newest records on {source} have offset gaps, which a transactional producer (or compaction, or a history copy) \
                 leaves; such a producer stays on the source, where {}",
                context.effect_on_producers()
            );
            Ok(Check::warn(NAME, detail, remedy))
        }
        Err(error) if error.kind == FailureKind::Denied => {
            let detail = format!(
                "no transaction is open on {source}, but recent ones cannot be detected without Read"
            );
            Ok(Check::unknown(NAME, detail, format!("grant Read on topic {topic} on {source}")))
        }
        Err(error) => {
            let detail =
                format!("no transaction is open on {source}, but recent ones cannot be detected: {error}");
            Ok(Check::unknown(NAME, detail, doctor(source)).because(Cause::FailedRead(source.clone())))
        }
    }
}

/// Returns the partitions with an open transaction. The two offsets of `ends` come from separate requests, so ordinary
/// writes can separate them too; a second reading rules that out.
pub(super) async fn open_partitions(
    context: &Context<'_>,
    cluster: &ClusterName,
    ends: &[PartitionEnds],
) -> Result<Vec<usize>, String> {
    if ends.iter().all(|ends| ends.stable >= ends.high) {
        return Ok(Vec::new());
    }
    let later = context.read_ends(cluster).await?;
    let partitions = ends.iter().zip(later).enumerate();
    Ok(partitions.filter(|(_, (first, later))| later.stable < first.high).map(|(at, _)| at).collect())
}
