//! Caches topic handles. Producing by name would make librdkafka look up each record's topic under its lock.

use std::{
    collections::HashMap,
    ffi::CString,
    hash::{BuildHasherDefault, Hasher},
    ptr,
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rdkafka::client::ClientContext;
use zms_core::metadata::name::TopicName;

use super::{code::ErrorCode, handle::Client, rotation::Rotation, sys};

/// The handles of one client. Must be dropped before it.
#[derive(Default)]
pub(super) struct TopicHandles {
    /// The lock-free fast path, keyed by the address of the name. Frequent producers pass clones of one `TopicName`.
    by_address: ArcSwap<HashMap<usize, CachedHandle, BuildHasherDefault<AddressHasher>>>,
    by_name: Mutex<HashMap<TopicName, Arc<Topic>>>,
}

#[derive(Clone)]
struct CachedHandle {
    handle: Arc<Topic>,
    /// Keeps the address from being reused for another name.
    _name: TopicName,
}

/// A topic of a producer.
pub(super) struct Topic {
    pub(super) handle: Handle,
    pub(super) rotation: Mutex<Rotation>,
}

pub(super) struct Handle(pub(super) *mut sys::rd_kafka_topic_t);

// SAFETY: librdkafka's topic handles are thread-safe.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: made by `topic_handle` for a client that is still alive; given back once.
        unsafe { sys::rd_kafka_topic_destroy(self.0) }
    }
}

impl TopicHandles {
    /// Runs `act` with a topic's handle. `client` must be the same in every call.
    pub(super) fn with<R>(
        &self,
        client: &Client<impl ClientContext>,
        name: &TopicName,
        act: impl FnOnce(&Topic) -> R,
    ) -> Result<R, ErrorCode> {
        if let Some(cached) = self.by_address.load().get(&name_address(name)) {
            return Ok(act(&cached.handle));
        }
        let handle = self.get_or_create(client, name)?;
        Ok(act(&handle))
    }

    fn get_or_create(
        &self,
        client: &Client<impl ClientContext>,
        name: &TopicName,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let mut by_name = self.by_name.lock();
        if let Some(handle) = by_name.get(name) {
            return Ok(handle.clone());
        }
        let handle =
            Arc::new(Topic { handle: topic_handle(client, name.as_str())?, rotation: Mutex::default() });
        by_name.insert(name.clone(), handle.clone());
        // Only the first address of each name is cached, which bounds the map. The copy is small, because a client's
        // topics are limited.
        let mut by_address = HashMap::clone(&self.by_address.load());
        by_address.insert(name_address(name), CachedHandle { handle: handle.clone(), _name: name.clone() });
        self.by_address.store(Arc::new(by_address));
        Ok(handle)
    }
}

/// The handle must be dropped before the client.
pub(super) fn topic_handle(client: &Client<impl ClientContext>, name: &str) -> Result<Handle, ErrorCode> {
    let name = CString::new(name).map_err(|_| ErrorCode::INVALID_TOPIC)?;
    // SAFETY: the client is alive while borrowed; the name is copied; without a configuration the client's holds.
    let handle = unsafe { sys::rd_kafka_topic_new(client.native_ptr(), name.as_ptr(), ptr::null_mut()) };
    if handle.is_null() {
        // SAFETY: reads what the call before left for this thread.
        return Err(unsafe { sys::rd_kafka_last_error() });
    }
    Ok(Handle(handle))
}

fn name_address(name: &TopicName) -> usize {
    Arc::as_ptr(name.as_arc()).cast::<u8>().addr()
}

/// Hashes addresses, whose low bits are all equal.
#[derive(Default)]
struct AddressHasher(u64);

impl Hasher for AddressHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(MULTIPLIER);
        }
    }

    fn write_usize(&mut self, address: usize) {
        self.0 = (address as u64 >> 4).wrapping_mul(MULTIPLIER);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// 2^64 divided by the golden ratio.
const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
