//! The web page of `zmsctl serve`, its JSON and its metrics.

mod api;
mod browser;
mod deployment;
mod details;
mod page;
mod pools;
mod unhandled;
