//! What a case can do with a cluster: create topics, send requests or raw bytes, and record the responses for
//! comparison.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bytes::{BufMut, Bytes};
use klamm_wire::{ApiKey, MetadataRequest, Reader, Request, Tree, encode_request, read_response};

use crate::cluster::{CLIENT, Cluster, Connection, Reply, Topic};

/// The response of a cluster to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Message(Tree),
    /// Bytes that can't be parsed as a response of the API and version, with the reason.
    Unreadable(String),
    Closed,
    Silence,
}

/// A request's name within its case, and its response.
#[derive(Debug)]
pub struct Exchange {
    pub what: String,
    pub key: ApiKey,
    pub answer: Answer,
}

pub struct Session<'c> {
    pub cluster: &'c mut Cluster,
    /// The prefix of the names of all topics of this case.
    prefix: String,
    /// The prefix of the names of topics that all cases of an API share.
    shared: String,
    broker: i64,
    /// Unanswered requests, each on its own connection.
    pending: BTreeMap<&'static str, Pending>,
    /// Names for random texts in responses, such as member ids; the same names are used for both clusters.
    pub called: BTreeMap<String, String>,
    pub exchanges: Vec<Exchange>,
}

struct Pending {
    connection: Connection,
    key: ApiKey,
    version: i16,
}

impl<'c> Session<'c> {
    pub fn new(cluster: &'c mut Cluster, prefix: String, shared: String) -> Session<'c> {
        Session {
            cluster,
            prefix,
            shared,
            broker: 1,
            pending: BTreeMap::new(),
            called: BTreeMap::new(),
            exchanges: Vec::new(),
        }
    }

    /// A topic name for this case. The topic may not exist.
    pub fn name(&self, what: impl std::fmt::Display) -> String {
        format!("{}-{what}", self.prefix)
    }

    /// A topic name that all cases of an API share. The topic may not exist.
    pub fn shared_name(&self, what: impl std::fmt::Display) -> String {
        format!("{}-{what}", self.shared)
    }

    /// The topic of this case, created if needed. Partition n is led by broker 1 + n mod 3.
    pub fn topic(&mut self, partitions: i32) -> Result<Topic> {
        let name = self.name("topic");
        self.cluster.topic(&name, partitions, &[])
    }

    /// A topic that all cases of an API share, and whether this is its first use. A case that changes it must do so in
    /// every run.
    pub fn shared(&mut self, what: &str, partitions: i32) -> Result<(Topic, bool)> {
        let name = self.shared_name(format!("{what}-{partitions}"));
        let fresh = !self.cluster.topics.contains_key(&name);
        Ok((self.cluster.topic(&name, partitions, &[])?, fresh))
    }

    /// Another topic, with one partition.
    pub fn topic_with(&mut self, what: impl std::fmt::Display, configs: &[(&str, &str)]) -> Result<Topic> {
        let name = self.name(what);
        self.cluster.topic(&name, 1, configs)
    }

    /// Sends all further requests to this broker.
    pub fn to(&mut self, broker: i64) -> &mut Self {
        self.broker = broker;
        self
    }

    /// The broker that requests go to.
    pub fn broker(&self) -> i64 {
        self.broker
    }

    /// Sends a request and records the response for comparison.
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<()> {
        self.ask_as("", version, request)
    }

    /// Like [`Session::ask`], with a name, for cases with several requests.
    pub fn ask_as<R: Request>(&mut self, what: &str, version: i16, request: &R) -> Result<()> {
        let frame = frame(request, version)?;
        self.send(what, R::KEY, version, &frame)
    }

    /// Repeats a request until `done` accepts the response, and records only that one.
    pub fn ask_until<R: Request>(&mut self, version: i16, request: &R, done: impl Fn(&Tree) -> bool) -> Result<()> {
        self.ask_until_as("", version, request, done)
    }

    /// Like [`Session::ask_until`], with a name.
    pub fn ask_until_as<R: Request>(
        &mut self,
        what: &str,
        version: i16,
        request: &R,
        done: impl Fn(&Tree) -> bool,
    ) -> Result<()> {
        let tree = self.cluster.until(self.broker, version, request, done)?;
        self.cluster.sent += 1;
        self.exchanges.push(Exchange {
            what: what.to_owned(),
            key: R::KEY,
            answer: Answer::Message(tree),
        });
        Ok(())
    }

    /// Repeats a request until `done` accepts the response, which is not compared.
    pub fn wait<R: Request>(&mut self, version: i16, request: &R, done: impl Fn(&Tree) -> bool) -> Result<()> {
        self.cluster.until(self.broker, version, request, done)?;
        Ok(())
    }

    /// Sends a request on its own connection without waiting for the response; [`Session::end`] waits for it.
    pub fn begin<R: Request>(&mut self, lane: &'static str, version: i16, request: &R) -> Result<()> {
        let mut connection = self.cluster.another_connection(self.broker)?;
        connection.send(&frame(request, version)?);
        let key = R::KEY;
        self.pending.insert(
            lane,
            Pending {
                connection,
                key,
                version,
            },
        );
        self.cluster.sent += 1;
        Ok(())
    }

    /// Waits for the response to a request sent with [`Session::begin`], and records it for comparison.
    pub fn end(&mut self, lane: &'static str) -> Result<()> {
        let mut pending = self
            .pending
            .remove(lane)
            .with_context(|| format!("no request is pending under the name {lane}"))?;
        let answer = match pending.connection.receive() {
            Reply::Closed => Answer::Closed,
            Reply::Silence => Answer::Silence,
            Reply::Frame(bytes) => read(pending.key, pending.version, None, &bytes),
        };
        self.exchanges.push(Exchange {
            what: lane.to_owned(),
            key: pending.key,
            answer,
        });
        Ok(())
    }

    /// Removes items from a list in the last response, except those that `keep` accepts.
    pub fn keep_items(&mut self, name: &str, keep: impl Fn(&Tree) -> bool) {
        let Some(Answer::Message(Tree::Fields(fields))) = self.exchanges.last_mut().map(|last| &mut last.answer) else {
            return;
        };
        for (_, tree) in fields.iter_mut().filter(|(field, _)| *field == name) {
            if let Tree::List(items) = tree {
                items.retain(&keep);
            }
        }
    }

    /// Removes all other top-level fields from the last response.
    pub fn keep_fields(&mut self, names: &[&str]) {
        if let Some(Answer::Message(Tree::Fields(fields))) = self.exchanges.last_mut().map(|last| &mut last.answer) {
            fields.retain(|(field, _)| names.contains(field));
        }
    }

    /// The last recorded response.
    pub fn answer(&self) -> Result<&Tree> {
        match self.exchanges.last().map(|exchange| &exchange.answer) {
            Some(Answer::Message(tree)) => Ok(tree),
            other => anyhow::bail!("the case needs a response to continue, but got {other:?}"),
        }
    }

    /// Sends a request whose response is not compared.
    pub fn set_up<R: Request>(&mut self, version: i16, request: &R) -> Result<Tree> {
        self.cluster.call(self.broker, version, request)
    }

    /// Sends a whole frame, including its length. The response is parsed as one of this API and version.
    pub fn send(&mut self, what: &str, key: ApiKey, version: i16, frame: &[u8]) -> Result<()> {
        self.cluster.sent += 1;
        let connection = self.cluster.connection(self.broker)?;
        connection.send(frame);
        let reply = connection.receive();
        let correlation_id = frame.get(8..12).map(|bytes| bytes.to_vec());
        let answer = match reply {
            Reply::Closed => Answer::Closed,
            Reply::Silence => Answer::Silence,
            Reply::Frame(bytes) => read(key, version, correlation_id.as_deref(), &bytes),
        };
        if !matches!(answer, Answer::Message(_)) {
            self.cluster.drop_connection(self.broker);
        }
        self.exchanges.push(Exchange {
            what: what.to_owned(),
            key,
            answer,
        });
        Ok(())
    }

    /// Sends a frame that gets no response, followed by a Metadata request. Either that one is answered, or the
    /// connection ends.
    pub fn send_unanswered(&mut self, what: &str, frame: &[u8]) -> Result<()> {
        let none = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let mut both = frame.to_vec();
        both.extend_from_slice(&self::frame(&none, 1)?);
        self.cluster.connection(self.broker)?.send(&both[..frame.len()]);
        self.send(what, ApiKey::Metadata, 1, &both[frame.len()..])
    }
}

/// A request with its length and header.
pub fn frame<R: Request>(request: &R, version: i16) -> Result<Bytes> {
    let encoded = encode_request(request, version, 7, Some(CLIENT));
    Ok(encoded
        .with_context(|| format!("cannot encode {} version {version}", R::KEY))?
        .into_bytes())
}

/// Puts the length in front of a frame.
pub fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(body.len() + 4);
    frame.put_i32(body.len() as i32);
    frame.put_slice(body);
    frame
}

fn read(key: ApiKey, version: i16, correlation_id: Option<&[u8]>, frame: &Bytes) -> Answer {
    let mut reader = Reader::new(frame);
    let header = klamm_wire::read_response_header(&mut reader, key, version);
    if header.is_err() || (correlation_id.is_some() && frame.get(..4) != correlation_id) {
        return Answer::Unreadable("wrong correlation id".into());
    }
    match read_response(key, version, &mut reader) {
        Ok(_) if reader.remaining() > 0 => Answer::Unreadable(format!("{} surplus bytes", reader.remaining())),
        Ok(tree) => Answer::Message(tree),
        Err(error) => Answer::Unreadable(error.to_string()),
    }
}
