//! A TCP proxy that injects network faults and delays, changes brokers' responses, and counts the traffic.

mod field_finder;
mod meter;
mod rewriter;
mod rocketmq;
mod schema;
mod traffic;

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use self::meter::Meter;
use self::rewriter::{Rewriter, Rule};
use self::rocketmq::Editor;
use crate::resources::local_ports;
use crate::services::ServiceError;
use crate::services::port::{PortLease, loopback};

pub use rewriter::{Rewrite, RewritingProxy};
pub use rocketmq::RocketMqFrame;
pub use traffic::{ApiKey, Counts, Traffic};

/// The number of reads that a delayed connection holds in each direction, as a TCP window would limit it.
/// Full reads make that 16 MiB, or 1.6 GB/s at a round trip of 20 ms.
const WINDOW: usize = 256;

/// A proxy between clients and a server on loopback. It starts by forwarding everything.
///
/// The server may be down. Each accepted connection opens its own connection to the server, and is closed if that
/// fails. Dropping the proxy closes all connections.
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<Shared>,
    port: PortLease,
    listener: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Pass,
    Hang,
    LoseReplies,
    Cut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Unknown,
    Kafka,
    /// Only whole frames are forwarded.
    RewrittenKafka,
    RewrittenRocketMq,
}

#[derive(Debug)]
struct Shared {
    server: SocketAddr,
    round_trip: Duration,
    protocol: Protocol,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    target: SocketAddr,
    mode: Mode,
    next_id: u64,
    connections: HashMap<u64, Connection>,
    /// The ids of the processes that get no response.
    refused: Vec<u32>,
    max_connections: Option<usize>,
    /// The connections with lower ids have been forgotten.
    first_known_id: u64,
    observer: Option<Observer>,
    rules: Vec<Weak<Rule>>,
    /// Each new connection gets a copy.
    editor: Option<Editor>,
    traffic: Traffic,
}

type Observe = dyn Fn(&mut [u8]) + Send + Sync;

#[derive(Clone)]
struct Observer(Arc<Observe>);

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

#[derive(Debug)]
struct Connection {
    client: TcpStream,
    server: Option<TcpStream>,
    /// Whether bytes were discarded, which corrupts the stream.
    is_corrupt: bool,
    meter: Meter,
    rewriter: Rewriter,
    editor: Option<Editor>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToServer,
    ToClient,
}

impl Proxy {
    /// Listens on a free loopback port in front of `127.0.0.1:<target>`.
    ///
    /// # Errors
    /// When no port is free.
    pub fn start(target: u16) -> Result<Self, ServiceError> {
        Self::with_round_trip(target, Duration::ZERO)
    }

    /// Like [`start`](Self::start), for a distant server. Connecting takes one round trip, and bytes take half of
    /// one in each direction, however many are on their way.
    ///
    /// # Errors
    /// When no port is free.
    pub fn with_round_trip(target: u16, round_trip: Duration) -> Result<Self, ServiceError> {
        Self::listen(target, round_trip, Protocol::Unknown)
    }

    /// Like [`with_round_trip`](Self::with_round_trip), and also counts Kafka's requests by API key.
    ///
    /// # Errors
    /// When no port is free.
    pub fn for_kafka(target: u16, round_trip: Duration) -> Result<Self, ServiceError> {
        Self::listen(target, round_trip, Protocol::Kafka)
    }

    fn listen(target: u16, round_trip: Duration, protocol: Protocol) -> Result<Self, ServiceError> {
        let state = State {
            target: loopback(target),
            mode: Mode::Cut,
            next_id: 0,
            connections: HashMap::new(),
            refused: Vec::new(),
            max_connections: None,
            first_known_id: 0,
            observer: None,
            rules: Vec::new(),
            editor: None,
            traffic: Traffic::default(),
        };
        let shared = Arc::new(Shared {
            server: loopback(target),
            round_trip,
            protocol,
            state: Mutex::new(state),
            changed: Condvar::new(),
        });
        let proxy = Self { shared, port: PortLease::any()?, listener: Mutex::new(None) };
        proxy.restore()?;
        Ok(proxy)
    }

    /// Returns the port for clients, which never changes.
    pub fn port(&self) -> u16 {
        self.port.port()
    }

    /// Returns `127.0.0.1:<port>`.
    pub fn address(&self) -> String {
        self.port.address().to_string()
    }

    /// Returns the number of open client connections.
    pub fn connections(&self) -> usize {
        self.shared.lock().connections.len()
    }

    /// Returns the traffic of all connections since the proxy started.
    pub fn traffic(&self) -> Traffic {
        self.shared.lock().traffic.clone()
    }

    /// Returns whether an open connection has lost a response.
    pub fn has_lost_reply(&self) -> bool {
        self.shared.lock().connections.values().any(|connection| connection.is_corrupt)
    }

    /// Passes the bytes of each read from a client to `observe`, which may change them, and then forwards
    /// them.
    pub fn before_requests(&self, observe: impl Fn(&mut [u8]) + Send + Sync + 'static) {
        self.shared.lock().observer = Some(Observer(Arc::new(observe)));
    }

    /// Closes all connections and refuses new ones.
    pub fn cut(&self) {
        self.shared.switch(Mode::Cut);
        self.stop_listening();
        // The listener may have accepted more connections while it was stopping.
        self.shared.close_all();
    }

    /// Closes the current connections, and keeps accepting new ones.
    pub fn drop_connections(&self) {
        self.shared.close_all();
    }

    /// Discards everything on the current connections without closing them, like a gateway that has forgotten
    /// them. New connections work.
    pub fn forget_connections(&self) {
        let mut state = self.shared.lock();
        state.first_known_id = state.next_id;
    }

    /// Closes each new connection at once while `limit` are open, as a broker does for one address.
    pub fn limit_connections(&self, limit: usize) {
        self.shared.lock().max_connections = Some(limit);
    }

    /// Closes the current connections, and forwards new ones to `target`, as if that had taken the address over.
    ///
    /// # Panics
    /// If `target` is not an IP address with a port.
    pub fn redirect(&self, target: &str) {
        self.shared.lock().target = target.parse().expect("a socket address");
        self.shared.close_all();
    }

    /// Undoes [`redirect`](Self::redirect).
    pub fn redirect_back(&self) {
        self.redirect(&self.shared.server.to_string());
    }

    /// Closes the connections of process `pid` and leaves its new ones unanswered. Other processes are not affected.
    /// Needs `/proc`.
    pub fn refuse(&self, pid: u32) {
        self.shared.lock().refused.push(pid);
        let ports = local_ports(pid);
        let mut state = self.shared.lock();
        for (_, connection) in state.connections.extract_if(|_, it| comes_from(&it.client, &ports)) {
            connection.close();
        }
        self.shared.changed.notify_all();
    }

    /// Undoes [`refuse`](Self::refuse).
    pub fn admit(&self, pid: u32) {
        self.shared.lock().refused.retain(|refused| *refused != pid);
        self.shared.changed.notify_all();
    }

    /// Stops forwarding in both directions without closing anything, like a network partition. New connections are
    /// accepted but get no response. Buffered bytes arrive after [`restore`](Self::restore).
    ///
    /// # Errors
    /// When the proxy was cut and cannot listen again.
    pub fn hang(&self) -> Result<(), ServiceError> {
        self.set_mode(Mode::Hang)
    }

    /// Forwards requests and discards responses. The next change of mode closes the connections that lost a response.
    ///
    /// # Errors
    /// When the proxy was cut and cannot listen again.
    pub fn lose_replies(&self) -> Result<(), ServiceError> {
        self.set_mode(Mode::LoseReplies)
    }

    /// Resumes forwarding.
    ///
    /// # Errors
    /// When the proxy was cut and cannot listen again.
    pub fn restore(&self) -> Result<(), ServiceError> {
        self.set_mode(Mode::Pass)
    }

    fn set_mode(&self, mode: Mode) -> Result<(), ServiceError> {
        let mut listener = self.listener.lock();
        self.shared.switch(mode);
        if listener.is_none() {
            let socket = TcpListener::bind(self.port.address()).map_err(|source| ServiceError::Io {
                what: format!("listen on {}", self.address()),
                source,
            })?;
            let shared = Arc::clone(&self.shared);
            *listener = Some(thread::spawn(move || shared.accept_all(&socket)));
        }
        Ok(())
    }

    fn stop_listening(&self) {
        let mut listener = self.listener.lock();
        if let Some(thread) = listener.take() {
            // Wakes the thread from `accept`. It sees the mode and exits, which closes the socket.
            let _ = TcpStream::connect_timeout(&self.port.address(), Duration::from_secs(1));
            let _ = thread.join();
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cut();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn switch(&self, mode: Mode) {
        let mut state = self.lock();
        state.mode = mode;
        state.connections.retain(|_, connection| {
            let keep = mode != Mode::Cut && !connection.is_corrupt;
            if !keep {
                connection.close();
            }
            keep
        });
        self.changed.notify_all();
    }

    fn close_all(&self) {
        self.lock().connections.drain().for_each(|(_, connection)| connection.close());
        self.changed.notify_all();
    }

    fn accept_all(self: &Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            if self.lock().mode == Mode::Cut {
                return;
            }
            if let Ok((id, client)) = client.and_then(|client| self.register(client)) {
                let shared = Arc::clone(self);
                thread::spawn(move || {
                    let _ = shared.serve(id, client);
                    shared.close(id);
                });
            }
        }
    }

    fn register(&self, client: TcpStream) -> io::Result<(u64, TcpStream)> {
        client.set_nodelay(true)?;
        let mut state = self.lock();
        if state.max_connections.is_some_and(|limit| state.connections.len() >= limit) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let id = state.next_id;
        state.next_id += 1;
        let meter = Meter::new(matches!(self.protocol, Protocol::Kafka | Protocol::RewrittenKafka));
        let connection = Connection {
            client: client.try_clone()?,
            server: None,
            is_corrupt: false,
            meter,
            rewriter: Rewriter::default(),
            editor: state.editor.clone(),
        };
        state.connections.insert(id, connection);
        Ok((id, client))
    }

    fn serve(self: &Arc<Self>, id: u64, client: TcpStream) -> io::Result<()> {
        let refused = self.lock().refused.clone();
        if let Some(pid) = refused.into_iter().find(|pid| comes_from(&client, &local_ports(*pid))) {
            let is_refused =
                |state: &mut State| state.refused.contains(&pid) && state.connections.contains_key(&id);
            self.changed.wait_while(&mut self.lock(), is_refused);
            return Ok(());
        }
        if !self.await_open(id) {
            return Ok(());
        }
        thread::sleep(self.round_trip);
        let target = self.lock().target;
        let server = TcpStream::connect_timeout(&target, Duration::from_secs(5))?;
        server.set_nodelay(true)?;
        match self.lock().connections.get_mut(&id) {
            Some(connection) => connection.server = Some(server.try_clone()?),
            None => return Ok(()),
        }
        let (replies, sink) = (server.try_clone()?, client.try_clone()?);
        let shared = Arc::clone(self);
        thread::spawn(move || {
            let _ = shared.pump(id, Direction::ToClient, replies, sink);
            shared.close(id);
        });
        self.pump(id, Direction::ToServer, client, server)
    }

    fn pump(&self, id: u64, direction: Direction, from: TcpStream, mut to: TcpStream) -> io::Result<()> {
        if self.round_trip.is_zero() {
            return self.read_all(id, direction, from, |bytes| to.write_all(bytes));
        }
        let (sender, in_transit) = sync_channel::<(Instant, Vec<u8>)>(WINDOW);
        let writer = thread::spawn(move || {
            in_transit.into_iter().try_for_each(|(due, bytes)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&bytes)
            })
        });
        let delay = self.round_trip / 2;
        let read = self.read_all(id, direction, from, move |bytes| {
            sender.send((Instant::now() + delay, bytes.to_vec())).map_err(io::Error::other)
        });
        // The caller closes the connection, so the bytes in transit must arrive first.
        let _ = writer.join();
        read
    }

    fn read_all(
        &self,
        id: u64,
        direction: Direction,
        mut from: TcpStream,
        mut forward: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = from.read(&mut buffer)?;
            if length == 0 || !self.await_open(id) {
                return Ok(());
            }
            self.count(id, direction, &buffer[..length]);
            let observer = self.lock().observer.clone().filter(|_| direction == Direction::ToServer);
            if let Some(Observer(observe)) = observer {
                observe(&mut buffer[..length]);
            }
            if self.discards(id, direction) {
                continue;
            }
            if matches!(self.protocol, Protocol::RewrittenKafka | Protocol::RewrittenRocketMq) {
                forward(&self.rewrite(id, direction, &buffer[..length]))?;
            } else {
                forward(&buffer[..length])?;
            }
        }
    }

    /// Waits while the proxy hangs. Returns `false` if the connection was closed meanwhile.
    fn await_open(&self, id: u64) -> bool {
        let mut state = self.lock();
        let hangs = |state: &mut State| state.mode == Mode::Hang && state.connections.contains_key(&id);
        self.changed.wait_while(&mut state, hangs);
        state.connections.contains_key(&id)
    }

    fn count(&self, id: u64, direction: Direction, bytes: &[u8]) {
        let state = &mut *self.lock();
        if let Some(connection) = state.connections.get_mut(&id) {
            connection.meter.count(bytes, direction, &mut state.traffic);
        }
    }

    fn rewrite(&self, id: u64, direction: Direction, bytes: &[u8]) -> Vec<u8> {
        let state = &mut *self.lock();
        match state.connections.get_mut(&id) {
            Some(Connection { editor: Some(editor), .. }) => editor.pass(bytes, direction),
            Some(connection) => connection.rewriter.pass(bytes, direction, &state.rules),
            None => Vec::new(),
        }
    }

    fn discards(&self, id: u64, direction: Direction) -> bool {
        let mut state = self.lock();
        let discards = state.mode == Mode::LoseReplies && direction == Direction::ToClient;
        if let Some(connection) = state.connections.get_mut(&id).filter(|_| discards) {
            connection.is_corrupt = true;
        }
        discards || id < state.first_known_id
    }

    fn close(&self, id: u64) {
        if let Some(connection) = self.lock().connections.remove(&id) {
            connection.close();
        }
        self.changed.notify_all();
    }
}

fn comes_from(client: &TcpStream, ports: &[u16]) -> bool {
    client.peer_addr().is_ok_and(|peer| ports.contains(&peer.port()))
}

impl Connection {
    fn close(&self) {
        let _ = self.client.shutdown(Shutdown::Both);
        if let Some(server) = &self.server {
            let _ = server.shutdown(Shutdown::Both);
        }
    }
}
