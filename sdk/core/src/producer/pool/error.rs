//! The reasons why a request is not granted.

use std::fmt;

use crate::metadata::name::ClusterName;

/// The error of a request that waiting cannot help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireError {
    /// The request exceeds a limit.
    TooLarge {
        /// The largest request that can be granted.
        limit: usize,
        /// The limit that applies.
        bound: Bound,
    },
    /// The pool or the topic's account is closed.
    Closed,
}

/// The error of a request that does not wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TryAcquireError {
    /// Too little memory is free, or earlier requests are waiting.
    Wait,
    /// The request exceeds a limit.
    TooLarge {
        /// The largest request that can be granted.
        limit: usize,
        /// The limit that applies.
        bound: Bound,
    },
    /// The pool is closed.
    Closed,
}

/// The limit that bounds the size of a single request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The topic's cap.
    Topic,
    /// The cluster's ceiling.
    Cluster,
    /// The total, minus the floors of the other clusters.
    Pool,
}

/// The limit that a topic's requests are waiting on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The topic has reached its cap.
    Topic {
        /// Bytes that the topic uses.
        used: usize,
        /// The topic's cap.
        cap: usize,
    },
    /// The topic's cluster has reached its ceiling.
    Cluster {
        /// The cluster, or `None` for topics that have none yet.
        cluster: Option<ClusterName>,
        /// Bytes that the cluster uses.
        used: usize,
        /// The cluster's ceiling.
        ceiling: usize,
    },
    /// The pool is full, or its free memory is reserved.
    Pool {
        /// Bytes in use.
        used: usize,
        /// The size of the pool.
        total: usize,
        /// The cluster that uses the most, or `None` for topics that have none yet.
        mostly: Option<ClusterName>,
        /// Bytes that this cluster uses.
        holds: usize,
    },
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic { used, cap } => write!(
                f,
                "unacknowledged messages of the topic itself have {used} bytes, and one topic may have {cap}"
            ),
            Self::Cluster { cluster, used, ceiling } => write!(
                f,
                "unacknowledged messages {} have {used} bytes, and one cluster may have {ceiling}",
                Destination(cluster.as_ref())
            ),
            Self::Pool { used, total, mostly, holds } => write!(
                f,
                "unacknowledged messages have {used} of {total} bytes, {holds} of them {}; the rest is reserved for \
                 other clusters or for earlier sends",
                Destination(mostly.as_ref())
            ),
        }
    }
}

/// Formats the destination of messages.
struct Destination<'a>(Option<&'a ClusterName>);

impl fmt::Display for Destination<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(cluster) => write!(f, "to cluster {cluster}"),
            None => f.write_str("of topics that have no cluster yet"),
        }
    }
}
