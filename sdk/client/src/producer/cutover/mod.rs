//! Decides which cluster and client a topic sends to.
//!
//! Each topic has one [`Cutover`], which drives the topic's pipeline. It has no task of its own: tasks run only while a
//! route changes, a migration is in progress, or a rejection is reviewed.
//!
//! - `route_swap` adopts a route: it holds the pipeline, drains the old client, swaps the route and releases.
//! - `fence` performs the producer's part of a planned migration.
//! - `rejected` reviews the records that a cluster has rejected.
//! - `added_partitions` keeps a topic held until its client knows the partitions that were added.
//! - `connector` opens and validates the client for a route.

mod added_partitions;
mod batch_limit;
mod connector;
mod fence;
mod rejected;
mod route_swap;

pub(super) use route_swap::Cutover;
