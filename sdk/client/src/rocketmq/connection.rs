//! One TCP connection, on which any number of requests wait for their responses.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::{mpsc, oneshot},
    task::AbortHandle,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::codec::LengthDelimitedCodec;

use super::{
    config::{AccessKey, Security},
    error::{failure, from_response},
    protocol::{
        code::{request, response},
        frame::{Frame, MAX_FRAME, Request},
        release::Release,
    },
};
use crate::engine::{EngineError, FailureKind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that has answered nothing for this long is replaced. It exceeds the longest wait of a pull.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// Servers close a connection after 120 s without traffic. A send that raced with that would have an unknown outcome.
const MAX_IDLE: Duration = Duration::from_secs(90);
/// The number of frames that may wait for the socket.
const WRITE_QUEUE: usize = 256;

/// Receives the requests that a broker sends to its client. Must not block.
pub(super) type NoticeHandler = Arc<dyn Fn(&Frame) + Send + Sync>;

/// A request without a response.
pub(super) struct Unanswered {
    pub(super) error: EngineError,
    /// Whether the server may have received the request.
    pub(super) is_in_doubt: bool,
}

impl From<Unanswered> for EngineError {
    fn from(unanswered: Unanswered) -> Self {
        unanswered.error
    }
}

/// Dropping the connection closes it.
pub(super) struct Connection {
    pub(super) address: String,
    access_key: Option<AccessKey>,
    has_tls: bool,
    outgoing: mpsc::Sender<[Bytes; 2]>,
    state: Arc<Mutex<State>>,
    next_opaque: AtomicI32,
    task: AbortHandle,
}

struct State {
    waiting: HashMap<i32, oneshot::Sender<Frame>>,
    has_responded: bool,
    /// The server's release, once it has been asked for.
    release: Option<Release>,
    last_received: Instant,
    /// The time of the first request since then.
    silent_since: Option<Instant>,
    /// Why the connection has ended.
    closed: Option<String>,
}

impl State {
    fn close(&mut self, reason: String) {
        self.closed.get_or_insert(reason);
        self.waiting.clear();
    }
}

impl Connection {
    pub(super) async fn open(
        address: &str,
        security: &Security,
        notices: Option<NoticeHandler>,
    ) -> Result<Self, EngineError> {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = connected
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
            .map_err(|error| {
                failure(FailureKind::Unreachable, format!("cannot connect to {address}: {error}"))
            })?;
        let access_key = security.access_key.clone();
        #[cfg(feature = "ssl")]
        if let Some(tls) = &security.tls {
            let timed_out = || {
                failure(FailureKind::Unreachable, format!("TLS handshake failed with {address}: timed out"))
            };
            let stream =
                timeout(REQUEST_TIMEOUT, tls.connect(address, stream)).await.map_err(|_| timed_out())??;
            let mut connection = Self::start(address, tokio::io::split(stream), access_key, notices);
            connection.has_tls = true;
            return Ok(connection);
        }
        Ok(Self::start(address, stream.into_split(), access_key, notices))
    }

    fn start(
        address: &str,
        (reader, writer): (impl AsyncRead + Unpin + Send + 'static, impl AsyncWrite + Unpin + Send + 'static),
        access_key: Option<AccessKey>,
        notices: Option<NoticeHandler>,
    ) -> Self {
        let (outgoing, mut frames) = mpsc::channel(WRITE_QUEUE);
        let state = State {
            waiting: HashMap::new(),
            has_responded: false,
            release: None,
            last_received: Instant::now(),
            silent_since: None,
            closed: None,
        };
        let state = Arc::new(Mutex::new(state));
        let (shared, responses) = (Arc::clone(&state), outgoing.clone());
        let task = tokio::spawn(async move {
            // The queue must outlive `close`, or a request on another thread could fail without the reason.
            let reason = tokio::select! {
                reason = read(reader, &shared, &responses, notices) => reason,
                reason = write(writer, &mut frames) => reason,
            };
            shared.lock().close(reason);
        });
        let (address, task) = (address.to_owned(), task.abort_handle());
        Self { address, access_key, has_tls: false, outgoing, state, next_opaque: AtomicI32::new(0), task }
    }

    /// Returns whether requests can be sent. Closes the connection if it has been silent or idle for too long.
    pub(super) fn is_open(&self) -> bool {
        let mut state = self.state.lock();
        let is_stale = match state.silent_since {
            Some(since) => since.elapsed() > MAX_SILENCE,
            None => state.last_received.elapsed() > MAX_IDLE,
        };
        if is_stale {
            self.task.abort();
            state.close("the server does not respond".to_owned());
        }
        state.closed.is_none()
    }

    /// The kernel accepts connections for a process that hangs, so being open does not suffice.
    pub(super) fn is_responsive(&self) -> bool {
        self.is_open() && self.state.lock().has_responded
    }

    pub(super) fn signs_requests(&self) -> bool {
        self.access_key.is_some()
    }

    /// Returns a broker's release. Every response has it, even one that denies access.
    pub(super) async fn release(&self) -> Result<Release, EngineError> {
        if let Some(release) = self.state.lock().release {
            return Ok(release);
        }
        let release = self.request(Request::new(request::DELAY_OFFSETS)).await?.release;
        self.state.lock().release = Some(release);
        Ok(release)
    }

    /// Sends a request, and fails unless the response reports success.
    pub(super) async fn call(&self, request: Request) -> Result<Frame, EngineError> {
        self.successful(self.request(request).await?)
    }

    /// Sends a request, and returns the response whatever its code.
    pub(super) async fn request(&self, request: Request) -> Result<Frame, Unanswered> {
        self.request_within(REQUEST_TIMEOUT, request).await
    }

    pub(super) async fn request_within(
        &self,
        limit: Duration,
        request: Request,
    ) -> Result<Frame, Unanswered> {
        let (now, opaque) = (Instant::now(), self.next_opaque.fetch_add(1, Relaxed));
        let request = match &self.access_key {
            Some(key) => key.sign(request),
            None => request,
        };
        let (sender, response) = oneshot::channel();
        let _registration =
            self.register(opaque, sender, now).ok_or_else(|| self.unanswered(limit, false))?;
        let frame = [request.encode_head(opaque, false).into(), request.body];
        let Ok(Ok(())) = timeout_at(now + limit, self.outgoing.send(frame)).await else {
            return Err(self.unanswered(limit, false));
        };
        timeout_at(now + limit, response)
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| self.unanswered(limit, true))
    }

    pub(super) fn successful(&self, response: Frame) -> Result<Frame, EngineError> {
        if response.code == response::SUCCESS {
            Ok(response)
        } else {
            Err(from_response(&self.address, &response))
        }
    }

    /// Returns `None` if the connection is closed.
    fn register(
        &self,
        opaque: i32,
        sender: oneshot::Sender<Frame>,
        now: Instant,
    ) -> Option<Registration<'_>> {
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return None;
        }
        state.silent_since.get_or_insert(now);
        state.waiting.insert(opaque, sender);
        Some(Registration { state: &self.state, opaque })
    }

    fn unanswered(&self, limit: Duration, is_in_doubt: bool) -> Unanswered {
        let state = self.state.lock();
        let reason = match &state.closed {
            // With TLS 1.3, a server rejects the client's certificate only after the handshake. Its alert is
            // lost if the connection is reset first.
            Some(reason) if self.has_tls && !state.has_responded => {
                let kind =
                    if reason.contains(" alert ") { FailureKind::Denied } else { FailureKind::Unreachable };
                let reason = format!(
                    "TLS handshake failed with {}, which may require another client certificate: {reason}",
                    self.address
                );
                return Unanswered { error: failure(kind, reason), is_in_doubt };
            }
            Some(reason) => format!("the connection to {} was closed: {reason}", self.address),
            None => format!("no response from {} within {limit:?}", self.address),
        };
        Unanswered { error: failure(FailureKind::Unreachable, reason), is_in_doubt }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Forgets a request that has timed out or was cancelled.
struct Registration<'a> {
    state: &'a Mutex<State>,
    opaque: i32,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.state.lock().waiting.remove(&self.opaque);
    }
}

/// Dispatches frames, and returns the reason why the connection has ended.
async fn read(
    socket: impl AsyncRead + Unpin,
    state: &Mutex<State>,
    responses: &mpsc::Sender<[Bytes; 2]>,
    notices: Option<NoticeHandler>,
) -> String {
    let mut frames = LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME).new_read(socket);
    while let Some(data) = frames.next().await {
        let frame = match data.map(|data| Frame::decode(&data.freeze())) {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => return format!("invalid frame: {error}"),
            Err(error) => return error.to_string(),
        };
        if frame.is_response() {
            let mut state = state.lock();
            (state.last_received, state.silent_since) = (Instant::now(), None);
            state.has_responded = true;
            // Version 4.1 responds to a batch twice.
            if let Some(waiting) = state.waiting.remove(&frame.opaque) {
                let _ = waiting.send(frame);
            }
        } else if frame.expects_response() {
            // Such as the console's request for a consumer's state, which times out if the queue is full.
            let head = Request::new(response::NOT_SUPPORTED).encode_head(frame.opaque, true);
            let _ = responses.try_send([head.into(), Bytes::new()]);
        } else if let Some(handler) = &notices {
            handler(&frame);
        }
    }
    "the server has closed it, requires TLS, or is not a RocketMQ server".to_owned()
}

async fn write(mut socket: impl AsyncWrite + Unpin, frames: &mut mpsc::Receiver<[Bytes; 2]>) -> String {
    while let Some([head, body]) = frames.recv().await {
        if let Err(error) = socket.write_all_buf(&mut head.chain(body)).await {
            return error.to_string();
        }
    }
    "the client has closed it".to_owned()
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt, net::TcpListener};

    use super::*;

    #[test]
    fn the_write_queue_stays_open_until_the_reason_for_closing_is_recorded() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _context = runtime.enter();
        let (client, mut server) = tokio::io::duplex(64);
        let connection = Connection::start("server", tokio::io::split(client), None, None);

        let state = connection.state.lock();
        runtime.block_on(server.shutdown()).unwrap();
        // The task drops the socket, and then waits for the lock.
        assert_eq!(runtime.block_on(server.read(&mut [0])).unwrap(), 0);
        assert!(!connection.outgoing.is_closed());

        drop(state);
        runtime.block_on(connection.outgoing.closed());
        assert!(!connection.is_open());
    }

    #[tokio::test]
    async fn an_oversized_frame_closes_the_connection_and_leaves_the_request_in_doubt() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection =
            Connection::open(&listener.local_addr().unwrap().to_string(), &Security::default(), None)
                .await
                .unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let respond = async {
            server.read_u32().await.unwrap();
            server.write_u32(u32::MAX).await.unwrap();
        };
        let (first, ()) = tokio::join!(connection.request(Request::new(1)), respond);
        let first = first.unwrap_err();
        assert!(first.is_in_doubt && first.error.reason.contains("too big"), "{}", first.error);
        assert!(!connection.is_open());
        assert!(!connection.request(Request::new(1)).await.unwrap_err().is_in_doubt);
    }
}
