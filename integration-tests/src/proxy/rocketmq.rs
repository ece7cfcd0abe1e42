//! Lets a test change a `RocketMQ` server's responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::rewriter::take_frame;
use super::{Direction, Protocol, Proxy};
use crate::services::{RocketMqCluster, ServiceError};

/// A frame of the remoting protocol.
#[derive(Debug)]
pub struct RocketMqFrame {
    /// The header, which has the `code` and the `extFields`.
    pub header: Value,
    /// The body, which may be empty.
    pub body: Vec<u8>,
}

impl RocketMqFrame {
    /// Replaces text in the body. A body without that text stays as it is, even a binary one.
    pub fn replace(&mut self, from: &str, to: &str) {
        if let Some(text) = str::from_utf8(&self.body).ok().filter(|text| text.contains(from)) {
            self.body = text.replace(from, to).into_bytes();
        }
    }

    /// Returns `None` unless the header is JSON.
    fn decode(frame: &[u8]) -> Option<Self> {
        let (length, rest) = frame.get(4..)?.split_first_chunk()?;
        let (header, body) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some(Self { header: serde_json::from_slice(header).ok()?, body: body.to_vec() })
    }

    fn encode(&self) -> Vec<u8> {
        let header = self.header.to_string();
        let lengths = [4 + header.len() + self.body.len(), header.len()];
        let lengths = lengths.map(|length| u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        [lengths.as_flattened(), header.as_bytes(), &self.body].concat()
    }
}

impl Proxy {
    /// Listens in front of the name server or broker at the loopback address `server`, which must not use
    /// TLS. Each response passes through `edit`, which also gets the code of its request.
    ///
    /// # Errors
    /// When no port is free.
    ///
    /// # Panics
    /// If `server` is not an IP address with a port.
    pub fn for_rocketmq(
        server: &str,
        edit: impl Fn(i64, &mut RocketMqFrame) + Send + Sync + 'static,
    ) -> Result<Self, ServiceError> {
        let server: std::net::SocketAddr = server.parse().expect("a socket address");
        let proxy = Self::listen(server.port(), Duration::ZERO, Protocol::RewrittenRocketMq)?;
        proxy.shared.lock().editor = Some(Editor::new(Arc::new(edit)));
        Ok(proxy)
    }

    /// Returns proxies for the name server and for the only broker of `cluster`. The first lists the second
    /// as the broker. The responses of both pass through `edit`.
    ///
    /// # Errors
    /// When no port is free.
    pub fn for_rocketmq_cluster(
        cluster: &RocketMqCluster,
        edit: impl Fn(i64, &mut RocketMqFrame) + Clone + Send + Sync + 'static,
    ) -> Result<[Self; 2], ServiceError> {
        let direct = cluster.brokers()[0].address();
        let broker = Self::for_rocketmq(&direct, edit.clone())?;
        let proxied = broker.address();
        let name_server = Self::for_rocketmq(&cluster.bootstrap(), move |request, response| {
            response.replace(&direct, &proxied);
            edit(request, response);
        })?;
        Ok([name_server, broker])
    }
}

type Edit = dyn Fn(i64, &mut RocketMqFrame) + Send + Sync;

/// Assembles the frames of one connection, and edits its responses.
#[derive(Clone)]
pub(super) struct Editor {
    edit: Arc<Edit>,
    /// The incomplete frame of each direction.
    partial: [Vec<u8>; 2],
    /// The codes of the requests that await a response, by their `opaque`.
    unanswered: HashMap<i64, i64>,
}

impl Editor {
    fn new(edit: Arc<Edit>) -> Self {
        Self { edit, partial: Default::default(), unanswered: HashMap::new() }
    }

    /// Returns the frames that `bytes` complete.
    pub(super) fn pass(&mut self, bytes: &[u8], direction: Direction) -> Vec<u8> {
        let mut complete = Vec::new();
        self.partial[direction as usize].extend_from_slice(bytes);
        while let Some(frame) = take_frame(&mut self.partial[direction as usize]) {
            complete.extend(self.replacement(&frame, direction).unwrap_or(frame));
        }
        complete
    }

    fn replacement(&mut self, frame: &[u8], direction: Direction) -> Option<Vec<u8>> {
        let mut frame = RocketMqFrame::decode(frame)?;
        let opaque = frame.header["opaque"].as_i64()?;
        let is_response = frame.header["flag"].as_i64()? & 1 == 1;
        match (direction, is_response) {
            (Direction::ToServer, false) => {
                self.unanswered.insert(opaque, frame.header["code"].as_i64()?);
                None
            }
            (Direction::ToClient, true) => {
                (self.edit)(self.unanswered.remove(&opaque)?, &mut frame);
                Some(frame.encode())
            }
            // A broker sends requests too.
            _ => None,
        }
    }
}

impl std::fmt::Debug for Editor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Editor")
    }
}
