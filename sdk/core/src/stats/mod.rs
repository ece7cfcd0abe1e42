//! Histograms and the statistics reports that ZMS's collector reads.

pub mod histogram;
pub mod statistics;
