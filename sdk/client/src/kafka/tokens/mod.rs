//! Fetches and caches `OAUTHBEARER` tokens.

mod local;

use std::{
    collections::{BTreeMap, HashMap},
    error::Error,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::{Mutex, MutexGuard};
use zms_core::metadata::{ClusterSpec, name::ClusterName};

pub(crate) use self::local::LocalTokens;
use super::ffi::Interceptor;

/// How long a failure of the source stands. Many clients may ask at once.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// How long a client waits for the call of another, before it calls the source itself.
const SHARED_CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// An `OAUTHBEARER` token. Its value never appears in logs or errors.
#[derive(Clone)]
pub struct Token {
    pub(super) value: String,
    pub(super) principal: String,
    pub(super) expires: SystemTime,
    pub(super) extensions: BTreeMap<String, String>,
}

impl Token {
    /// Creates a token from its wire value (for a JWT, all three parts), its principal and its expiry time.
    pub fn new(value: impl Into<String>, principal: impl Into<String>, expires: SystemTime) -> Self {
        Self { value: value.into(), principal: principal.into(), expires, extensions: BTreeMap::new() }
    }

    /// Adds a SASL extension, such as Confluent Cloud's `logicalCluster`. Its name may have only letters.
    #[must_use]
    pub fn extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.insert(name.into(), value.into());
        self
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
#[derive(Clone)]
pub(super) struct TokenCache {
    source: Arc<Source>,
    cached: Arc<Mutex<HashMap<ClusterName, Arc<Fetches>>>>,
}

/// Uses the file or the command that the environment names. All engines of a process share its tokens.
impl Default for TokenCache {
    fn default() -> Self {
        static SHARED: LazyLock<TokenCache> =
            LazyLock::new(|| TokenCache::from(|cluster| LocalTokens::from_environment().fetch(cluster)));
        SHARED.clone()
    }
}

#[derive(Default)]
struct Fetches {
    last: Mutex<LastFetch>,
    /// Held during a call of the source, which may never return.
    call: Mutex<()>,
}

#[derive(Default)]
struct LastFetch {
    success: Option<CachedToken>,
    failure: Option<(String, Instant)>,
}

impl LastFetch {
    /// Discards the results that have expired, and returns whether the source has to be called.
    fn is_due(&mut self) -> bool {
        let now = SystemTime::now();
        self.success.take_if(|cached| cached.token.expires <= now);
        self.failure.take_if(|(_, at)| at.elapsed() >= FAILURE_BACKOFF);
        self.failure.is_none() && self.success.as_ref().is_none_or(|cached| cached.refresh_at <= now)
    }

    fn result(&self) -> Result<Token, String> {
        let token = self.success.as_ref().map(|cached| cached.token.clone());
        token.ok_or_else(|| self.failure.as_ref().map_or_default(|(reason, _)| reason.clone()))
    }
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
        Self { source: Arc::new(source), cached: Arc::default() }
    }

    /// Returns the token source of one cluster.
    pub(super) fn of(&self, cluster: &ClusterName) -> ClusterTokenSource {
        ClusterTokenSource { tokens: self.clone(), cluster: cluster.clone() }
    }
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

/// Supplies the tokens of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterTokenSource {
    tokens: TokenCache,
    cluster: ClusterName,
}

impl ClusterTokenSource {
    /// Returns the cached token, or a new one if that is due for a refresh. While the source fails, the
    /// cached token serves until it expires. Concurrent callers share one call of the source.
    pub(super) fn token(&self) -> Result<Token, String> {
        let fetches = Arc::clone(self.tokens.cached.lock().entry(self.cluster.clone()).or_default());
        let mut last = fetches.last.lock();
        if !last.is_due() {
            return last.result();
        }
        let _call = MutexGuard::unlocked(&mut last, || fetches.call.try_lock_for(SHARED_CALL_TIMEOUT));
        if last.is_due() {
            match MutexGuard::unlocked(&mut last, || self.fetch(SystemTime::now())) {
                Ok(cached) => last.success = Some(cached),
                Err(error) => last.failure = Some((error.to_string(), Instant::now())),
            }
        }
        last.result()
    }

    fn fetch(&self, now: SystemTime) -> Result<CachedToken, SourceError> {
        let cluster = &self.cluster;
        let fetched = catch_unwind(AssertUnwindSafe(|| (self.tokens.source)(cluster)));
        let token = fetched.map_err(|_| format!("the token source panicked for cluster {cluster}"))??;
        let lifetime = token.expires.duration_since(now).unwrap_or(Duration::ZERO);
        Ok(CachedToken { token, refresh_at: now + lifetime / 4 * 3 })
    }
}

impl Interceptor for ClusterTokenSource {
    fn token_source(&self) -> Option<&Self> {
        Some(self)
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
    use std::sync::{
        Barrier,
        atomic::{AtomicU32, Ordering},
    };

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
        assert_eq!(young.token().unwrap().value, "a-0");
        assert_eq!(young.clone().token().unwrap().value, "a-0");
        let old = token_source(Duration::ZERO);
        assert_eq!(old.token().unwrap().value, "a-0");
        assert_eq!(old.token().unwrap().value, "a-1");
    }

    #[test]
    fn a_call_that_hangs_does_not_stop_other_clients() {
        let barrier = Arc::new(Barrier::new(2));
        let first_call = Mutex::new(Some(Arc::clone(&barrier)));
        let tokens = TokenCache::from(move |_| {
            let barrier = first_call.lock().take();
            if let Some(barrier) = barrier {
                barrier.wait();
                barrier.wait();
            }
            Ok(Token::new("valid", "svc", SystemTime::now() + Duration::from_secs(3600)))
        });
        let source = tokens.of(&ClusterName::new("a").unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| source.token());
            barrier.wait();
            let token = source.token();
            barrier.wait();
            assert_eq!(token.unwrap().value, "valid");
        });
    }

    #[test]
    fn a_missing_or_failing_source_is_an_error() {
        let of = |tokens: TokenCache| tokens.of(&ClusterName::new("a").unwrap()).token().unwrap_err();
        assert!(of(TokenCache::default()).contains("KafkaEngine::tokens"));
        assert_eq!(of(TokenCache::from(|_| Err("no login".into()))), "no login");
        assert!(of(TokenCache::from(|_| panic!("expected in this test"))).contains("panicked"));
        let token = Token::new("hunter2", "svc", SystemTime::now());
        assert!(!format!("{token:?}").contains("hunter2"));
    }
}
