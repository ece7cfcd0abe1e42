//! Settings that must survive a rewrite by the ZMS console.
