//! The exit codes, on which scripts rely.

use std::process::ExitCode;

/// The table of exit codes, as `zmsctl --help` shows it.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0   success
  1   any other error
  2   invalid command line
  3   not found
  4   already exists, or was changed concurrently
  5   refused: in use or on the wrong cluster (see --force), being migrated, or rejected by the cluster
  6   the registry is unreachable; a write may have taken effect
  7   a registry entry cannot be parsed
  8   a request to a cluster timed out
  9   produce, dlq replay, verify: messages were not acknowledged; produce, dlq replay: interrupted before all were sent
  10  verify: messages were lost
  11  verify: messages were duplicated
  12  verify: messages were reordered
  13  verify: several of 10, 11 and 12
  14  verify: timed out or interrupted before all messages were consumed
  20  doctor: found at least one error
  21  config check, apply: the file is invalid
  22  watch --once: a rule is firing
  23  apply --plan --exit-code: the file differs from the registry
  30  topic migrate, migrate: interrupted; the migration can be resumed
  31  topic migrate, migrate: the topic did not end up on the requested cluster
  32  any command that migrates several topics: not all topics are on their target cluster
  33  any command that migrates: migrated, but the target rejects writes or a consumer has not followed";

/// The exit code of a command that has failed. [`EXIT_CODES`] gives the meaning of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    Other = 1,
    Usage = 2,
    NotFound = 3,
    Conflict = 4,
    Refused = 5,
    RegistryUnreachable = 6,
    Unreadable = 7,
    ClusterTimeout = 8,
    NotAcknowledged = 9,
    Lost = 10,
    Duplicated = 11,
    Reordered = 12,
    SeveralFaults = 13,
    NotConsumed = 14,
    DoctorErrors = 20,
    InvalidFile = 21,
    RuleFiring = 22,
    FileDiffers = 23,
    Interrupted = 30,
    NotOnTarget = 31,
    Incomplete = 32,
    Unverified = 33,
}

impl From<Exit> for u8 {
    fn from(exit: Exit) -> Self {
        exit as Self
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        u8::from(exit).into()
    }
}
