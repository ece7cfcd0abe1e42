//! Admission of sends: the buffer pool, the in-flight gate and the hold queue.

pub mod gate;
pub mod hold;
pub mod pool;
