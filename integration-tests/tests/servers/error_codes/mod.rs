//! No error code in a broker's response aborts a service or the failover controller, or stops its clients.

mod cases;
mod clients;
mod rebootstrap;
mod sweep;
