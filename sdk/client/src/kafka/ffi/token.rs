//! Refreshes a client's `OAUTHBEARER` token on librdkafka's background thread. Clients that nobody polls get
//! tokens too, and a slow source delays neither delivery reports nor records.

use std::{
    cell::RefCell,
    ffi::{CString, c_char, c_void},
    ptr,
    time::UNIX_EPOCH,
};

use rdkafka::{client::ClientContext, config::NativeClientConfig};

use super::{handle::Client, raw::succeeded, sys};
use crate::kafka::tokens::{ClusterTokenSource, Token};

thread_local! {
    /// The source of the client that owns this thread. The callback's opaque value is the client's context.
    static SOURCE: RefCell<Option<ClusterTokenSource>> = const { RefCell::new(None) };
}

pub(super) fn use_on_this_thread(source: ClusterTokenSource) {
    SOURCE.set(Some(source));
}

/// Gives the requests for a token a queue of their own.
pub(super) fn configure_refresh(config: &NativeClientConfig) {
    // SAFETY: the configuration is alive.
    unsafe {
        sys::rd_kafka_conf_enable_sasl_queue(config.ptr(), 1);
        sys::rd_kafka_conf_set_oauthbearer_token_refresh_cb(config.ptr(), Some(refresh));
    }
}

/// Makes the background thread serve that queue. Does nothing for a client that has none.
pub(super) fn start_refresh<C: ClientContext>(client: &Client<C>) {
    // SAFETY: the client is alive. The result is null, or an error that is ours.
    unsafe {
        sys::rd_kafka_error_destroy(sys::rd_kafka_sasl_background_callbacks_enable(client.native_ptr()));
    }
}

/// Sets a token, or a failure that the client reports as an authentication error.
unsafe extern "C" fn refresh(client: *mut sys::rd_kafka_t, _config: *const c_char, _opaque: *mut c_void) {
    let token = SOURCE.with_borrow(|source| source.as_ref().ok_or("the client has no token source")?.token());
    // SAFETY: the client is alive during its callback.
    let given = token.and_then(|token| unsafe { set(client, token) });
    if let Err(reason) = given {
        let reason = CString::new(reason.replace('\0', "")).unwrap_or_default();
        // SAFETY: client and text live through the call, which copies the text.
        let _ = unsafe { sys::rd_kafka_oauthbearer_set_token_failure(client, reason.as_ptr()) };
    }
}

/// # Safety
/// `client` must be alive.
unsafe fn set(client: *mut sys::rd_kafka_t, token: Token) -> Result<(), String> {
    let text = |text: String| CString::new(text).map_err(|_| "the token contains a NUL byte".to_owned());
    let value = text(token.value)?;
    let principal = text(token.principal)?;
    let expires = token.expires.duration_since(UNIX_EPOCH).unwrap_or_default();
    let extensions = token.extensions.into_iter().flat_map(<[String; 2]>::from);
    let extensions = extensions.map(text).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
    // SAFETY: client and texts live through the call, which copies them. No error text is requested.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            client,
            value.as_ptr(),
            i64::try_from(expires.as_millis()).unwrap_or(i64::MAX),
            principal.as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            ptr::null_mut(),
            0,
        )
    };
    succeeded(code).map_err(|code| format!("librdkafka rejected the token or its extensions: {code}"))
}
