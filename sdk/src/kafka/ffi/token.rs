//! Sets a client's `OAUTHBEARER` token.

use std::{ffi::CString, ptr, time::UNIX_EPOCH};

use rdkafka::client::{Client, ClientContext};

use super::{raw::succeeded, sys};
use crate::kafka::Token;

/// Sets a token, or a failure that the client reports as an authentication error. A client with another SASL mechanism
/// ignores both.
pub(crate) fn set_token(client: &Client<impl ClientContext>, token: Result<Token, String>) {
    let given = token.and_then(|token| set(client, token));
    if let Err(reason) = given {
        let reason = CString::new(reason.replace('\0', "")).unwrap_or_default();
        // SAFETY: client and text live through the call, which copies the text.
        let _ = unsafe { sys::rd_kafka_oauthbearer_set_token_failure(client.native_ptr(), reason.as_ptr()) };
    }
}

fn set(client: &Client<impl ClientContext>, token: Token) -> Result<(), String> {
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
            client.native_ptr(),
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
