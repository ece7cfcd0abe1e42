//! Tokens for clusters that authenticate their clients by `OAUTHBEARER`.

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

/// What a client shows a cluster whose `sasl.mechanism` is `OAUTHBEARER`. Its value is never shown in logs or errors.
#[derive(Clone)]
pub struct Token {
    value: String,
    principal: String,
    expires: SystemTime,
}

impl Token {
    /// A token as it is sent (of a JWT all three parts), the name that it stands for, and its end.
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

/// The application's source of tokens, with the last one for each cluster.
#[derive(Clone, Default)]
pub(super) struct TokenCache {
    source: Option<Arc<Source>>,
    /// Short: a token is copied or put in.
    cached: Arc<Mutex<HashMap<ClusterName, CachedToken>>>,
}

struct CachedToken {
    token: Token,
    /// Clients ask for another one after four fifths of its life, and must then not get the same.
    refresh_at: SystemTime,
}

impl TokenCache {
    pub(super) fn from(
        source: impl Fn(&ClusterName) -> Result<Token, SourceError> + Send + Sync + 'static,
    ) -> Self {
        Self { source: Some(Arc::new(source)), cached: Arc::default() }
    }

    /// For the clients of one cluster.
    pub(super) fn of(&self, cluster: &ClusterName) -> ClusterTokenSource {
        ClusterTokenSource { tokens: self.clone(), cluster: cluster.clone() }
    }
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("has_source", &self.source.is_some()).finish_non_exhaustive()
    }
}

/// Tokens for one cluster.
#[derive(Debug, Clone)]
pub(super) struct ClusterTokenSource {
    tokens: TokenCache,
    cluster: ClusterName,
}

impl ClusterTokenSource {
    /// A token with some life left, from the application if the last one has not.
    pub(super) fn token(&self) -> Result<OAuthToken, Box<dyn Error>> {
        let now = SystemTime::now();
        let cached = self
            .tokens
            .cached
            .lock()
            .get(&self.cluster)
            // By both: the clock may have been set back since.
            .filter(|cached| cached.refresh_at > now && cached.token.expires > now)
            .map(|cached| cached.token.clone());
        let token = match cached {
            Some(token) => token,
            None => self.fetch(now).map_err(|error| error as Box<dyn Error>)?,
        };
        let lifetime = token.expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Ok(OAuthToken {
            token: token.value,
            principal_name: token.principal,
            lifetime_ms: i64::try_from(lifetime).unwrap_or(i64::MAX),
        })
    }

    /// The application may take its time, so nothing is locked meanwhile.
    fn fetch(&self, now: SystemTime) -> Result<Token, SourceError> {
        let cluster = &self.cluster;
        let Some(source) = &self.tokens.source else {
            return Err(format!("cluster {cluster} wants a token: see KafkaEngine::tokens").into());
        };
        let fetched = catch_unwind(AssertUnwindSafe(|| source(cluster)));
        let token = fetched.map_err(|_| format!("the source of tokens panicked for cluster {cluster}"))??;
        let lifetime = token.expires.duration_since(now).unwrap_or(Duration::ZERO);
        self.tokens.cached.lock().insert(
            cluster.clone(),
            CachedToken { token: token.clone(), refresh_at: now + lifetime * 3 / 4 },
        );
        Ok(token)
    }

    /// Gives a client a token that nobody polls for its wishes.
    pub(super) fn provide<C: ClientContext>(&self, client: &Client<C>) {
        ffi::set_token(client, self.token());
    }
}

/// Whether clients of a cluster ask the application for tokens, and not an address by themselves.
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
    fn clients_share_a_token_until_it_grows_old() {
        let young = token_source(Duration::from_secs(3600));
        assert_eq!(young.token().unwrap().token, "a-0");
        assert_eq!(young.clone().token().unwrap().token, "a-0");
        let old = token_source(Duration::ZERO);
        assert_eq!(old.token().unwrap().token, "a-0");
        assert_eq!(old.token().unwrap().token, "a-1");
    }

    #[test]
    fn no_source_and_one_that_fails_say_so() {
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
