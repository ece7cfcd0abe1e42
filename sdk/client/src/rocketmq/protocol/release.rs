//! The release of a server, as the header of each of its frames gives it.

use std::ops::RangeBounds;

use serde::Deserialize;

pub(crate) const V4_4_0: i32 = 293;
pub(crate) const V4_5_0: i32 = 313;
pub(crate) const V5_0_0: i32 = 413;
pub(crate) const V5_2_0: i32 = 453;
pub(crate) const V5_3_4: i32 = 481;

/// A release may be unknown, so each caller chooses the question whose answer is then safe.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(from = "Option<i32>")]
pub(crate) struct Release(Option<i32>);

impl Release {
    pub(crate) fn is_in(self, releases: impl RangeBounds<i32>) -> bool {
        self.0.is_some_and(|number| releases.contains(&number))
    }

    pub(crate) fn may_be_in(self, releases: impl RangeBounds<i32>) -> bool {
        self.0.is_none_or(|number| releases.contains(&number))
    }
}

impl From<Option<i32>> for Release {
    /// A server that another program has started without setting its release sends 0.
    fn from(number: Option<i32>) -> Self {
        Self(number.filter(|number| *number > 0))
    }
}
