//! Sets a client's `OAUTHBEARER` token.

use std::{error::Error, ffi::CString, ptr};

use rdkafka::client::{Client, ClientContext, OAuthToken};

use super::{raw::succeeded, sys};

/// Sets a token, or a failure that the client reports as an authentication error. A client with another SASL mechanism
/// ignores both.
pub(crate) fn set_token(client: &Client<impl ClientContext>, token: Result<OAuthToken, Box<dyn Error>>) {
    let given = token.map_err(|error| error.to_string()).and_then(|token| set(client, token));
    if let Err(reason) = given {
        let reason = CString::new(reason.replace('\0', "")).unwrap_or_default();
        // SAFETY: client and text live through the call, which copies the text.
        let _ = unsafe { sys::rd_kafka_oauthbearer_set_token_failure(client.native_ptr(), reason.as_ptr()) };
    }
}

fn set(client: &Client<impl ClientContext>, token: OAuthToken) -> Result<(), String> {
    let text = |text: String| CString::new(text).map_err(|_| "the token contains a NUL byte".to_owned());
    let (value, principal) = (text(token.token)?, text(token.principal_name)?);
    // SAFETY: client and texts live through the call, which copies them; there are no extensions, and no error text is requested.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            value.as_ptr(),
            token.lifetime_ms,
            principal.as_ptr(),
            ptr::null_mut(),
            0,
            ptr::null_mut(),
            0,
        )
    };
    succeeded(code).map_err(|code| format!("librdkafka rejected the token: {code}"))
}
