//! Fetches and caches `OAUTHBEARER` tokens.

use std::{
    collections::HashMap,
    error::Error,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rdkafka::client::{Client, ClientContext, OAuthToken};
use zms_core::metadata::{ClusterSpec, name::ClusterName};

use super::ffi;

/// An `OAUTHBEARER` token. Its value never appears in logs or errors.
#[derive(Clone)]
pub struct Token {
    value: String,
    principal: String,
    expires: SystemTime,
}

impl Token {
    /// Creates a token from its wire value (for a JWT, all three parts), its principal and its expiry time.
    pub fn new(value: impl Into<String>, principal: impl Into<String>, expires: SystemTime) -> Self {
        Self { value: value.into(), principal: principal.into(), expires }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("principal", &self.principal)
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

type SourceError = Box<dyn Error + Send + Sync>;
type Source = dyn Fn(&ClusterName) -> Result<Token, SourceError> + Send + Sync;

/// The application's token source, with the latest token of each cluster.
#[derive(Clone, Default)]
pub(super) struct TokenCache {
    source: Option<Arc<Source>>,
    cached: Arc<Mutex<HashMap<ClusterName, CachedToken>>>,
}

struct CachedToken {
    token: Token,
    /// librdkafka asks again after four fifths of the lifetime, and must then get a new token.
    refresh_at: SystemTime,
}

impl TokenCache {
    pub(super) fn from(
        source: impl Fn(&ClusterName) -> Result<Token, SourceError> + Send + Sync + 'static,
    ) -> Self {
        Self { source: Some(Arc::new(source)), cached: Arc::default() }
    }

    /// Returns the token source of one cluster.
    pub(super) fn of(&self, cluster: &ClusterName) -> ClusterTokenSource {
        ClusterTokenSource { tokens: self.clone(), cluster: cluster.clone() }
    }
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("has_source", &self.source.is_some()).finish_non_exhaustive()
    }
}

/// Supplies the tokens of one cluster.
#[derive(Debug, Clone)]
pub(super) struct ClusterTokenSource {
    tokens: TokenCache,
    cluster: ClusterName,
}

impl ClusterTokenSource {
    /// Returns the cached token, or a new one if that is due for a refresh.
    pub(super) fn token(&self) -> Result<OAuthToken, Box<dyn Error>> {
        let now = SystemTime::now();
        let cached = self
            .tokens
            .cached
            .lock()
            .get(&self.cluster)
            // Both are checked because the clock may have been set back.
            .filter(|cached| cached.refresh_at > now && cached.token.expires > now)
            .map(|cached| cached.token.clone());
        let token = match cached {
            Some(token) => token,
            None => self.fetch(now).map_err(|error| error as Box<dyn Error>)?,
        };
        let lifetime_ms = token.expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let lifetime_ms = i64::try_from(lifetime_ms).unwrap_or(i64::MAX);
        Ok(OAuthToken { token: token.value, principal_name: token.principal, lifetime_ms })
    }

    /// Calls the application, which may be slow, without holding the lock.
    fn fetch(&self, now: SystemTime) -> Result<Token, SourceError> {
        let cluster = &self.cluster;
        let Some(source) = &self.tokens.source else {
            return Err(format!("cluster {cluster} needs a token: see KafkaEngine::tokens").into());
        };
        let fetched = catch_unwind(AssertUnwindSafe(|| source(cluster)));
        let token = fetched.map_err(|_| format!("the token source panicked for cluster {cluster}"))??;
        let lifetime = token.expires.duration_since(now).unwrap_or(Duration::ZERO);
        let cached = CachedToken { token: token.clone(), refresh_at: now + lifetime * 3 / 4 };
        self.tokens.cached.lock().insert(cluster.clone(), cached);
        Ok(token)
    }

    /// Sets the token of a client that is not polled for refresh events.
    pub(super) fn provide(&self, client: &Client<impl ClientContext>) {
        ffi::set_token(client, self.token());
    }
}

/// Returns whether the application supplies the cluster's tokens, rather than an OIDC endpoint.
pub(super) fn needs_token(cluster: &ClusterSpec) -> bool {
    let is = |names: &[&str], value: &str| {
        let mut found = names.iter().filter_map(|name| cluster.properties.get(*name));
        found.any(|found| found.eq_ignore_ascii_case(value))
    };
    is(&["sasl.mechanism", "sasl.mechanisms"], "OAUTHBEARER") && !is(&["sasl.oauthbearer.method"], "oidc")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    fn token_source(lifetime: Duration) -> ClusterTokenSource {
        let count = AtomicU32::new(0);
        let tokens = TokenCache::from(move |cluster| {
            let number = count.fetch_add(1, Ordering::SeqCst);
            Ok(Token::new(format!("{cluster}-{number}"), "svc", SystemTime::now() + lifetime))
        });
        tokens.of(&ClusterName::new("a").unwrap())
    }

    #[test]
    fn clients_share_a_token_until_its_refresh_is_due() {
        let young = token_source(Duration::from_secs(3600));
        assert_eq!(young.token().unwrap().token, "a-0");
        assert_eq!(young.clone().token().unwrap().token, "a-0");
        let old = token_source(Duration::ZERO);
        assert_eq!(old.token().unwrap().token, "a-0");
        assert_eq!(old.token().unwrap().token, "a-1");
    }

    #[test]
    fn a_missing_or_failing_source_is_an_error() {
        let of = |tokens: TokenCache| {
            tokens.of(&ClusterName::new("a").unwrap()).token().map(drop).unwrap_err().to_string()
        };
        assert!(of(TokenCache::default()).contains("KafkaEngine::tokens"));
        assert_eq!(of(TokenCache::from(|_| Err("no login".into()))), "no login");
        assert!(of(TokenCache::from(|_| panic!("expected in this test"))).contains("panicked"));
        let token = Token::new("hunter2", "svc", SystemTime::now());
        assert!(!format!("{token:?}").contains("hunter2"));
    }
}
