//! Rates of clients that report none.
