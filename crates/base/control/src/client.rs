//! Sends operations to a running `klamm dev`, and finds that process by its directory.

use std::fmt;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use klamm_http_client::header::{AUTHORIZATION, HeaderValue};
use klamm_http_client::{Client, Method, Proxies, Request};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::any_fault::basic;
use crate::{
    Aborted, Action, AddNode, AnyFault, ClearFaults, CreatedTopic, Error, Event, Events, EventsAfter, Evict, Fault,
    Faults, Group, Info, InjectedFault, Members, NewRecord, NewTopic, Node, Position, Problem, Read, ReadTrace, Record,
    Records, SlowNode, SlowNodes, Target, Topic, Trace, TraceEntry, WaitForConsumers, WaitForFault, WaitForGroup,
    Write,
};

/// How much longer than an operation's timeout its response may take.
const GRACE: Duration = Duration::from_secs(30);
/// Base64 and JSON enlarge the 64 MiB that `read` returns.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Where the interface is, and the token that opens it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub control: String,
    pub token: String,
}

impl Access {
    /// The file in a cluster's directory that holds this value. `klamm dev` locks the file while it runs.
    pub const FILE: &str = "control.json";
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Access");
        fields.field("control", &self.control).finish_non_exhaustive()
    }
}

/// A client of one cluster's control interface. Each method is the operation of the same name.
#[derive(Clone, Debug)]
pub struct Control {
    access: Access,
    timeout: Duration,
}

impl Control {
    /// The time limit of an operation that names none.
    pub const TIMEOUT: Duration = Duration::from_secs(30);
    pub const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

    pub fn new(access: Access) -> Control {
        let timeout = Control::TIMEOUT;
        Control { access, timeout }
    }

    /// The interface of the `klamm dev` that runs in this directory.
    pub fn in_folder(folder: &Path) -> Result<Control, Error> {
        let file = File::open(folder.join(Access::FILE)).ok();
        let locked = file.filter(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
        let access = locked.and_then(|file| serde_json::from_reader(std::io::BufReader::new(file)).ok());
        let not_running = || Error::NotRunning(folder.display().to_string());
        access.map(Control::new).ok_or_else(not_running)
    }

    /// Whether a `klamm dev` may be running in this directory. In case of doubt, the result is true.
    pub fn may_run_in(folder: &Path) -> bool {
        !File::open(folder.join(Access::FILE)).is_ok_and(|file| file.try_lock_shared().is_ok())
    }

    /// A client whose operations have this time limit.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Control {
        Control {
            access: self.access.clone(),
            timeout: timeout.min(Control::TIMEOUT_MAX),
        }
    }

    pub async fn status(&self) -> Result<Info, Error> {
        self.call("status", ()).await
    }

    /// The events whose id is above `after`; 0 returns all.
    pub async fn events(&self, after: u64) -> Result<Vec<Event>, Error> {
        Ok(self.call::<Events>("events", EventsAfter { after }).await?.events)
    }

    /// Removes all faults, and waits until every node runs and is in sync.
    pub async fn heal(&self) -> Result<(), Error> {
        self.call::<IgnoredAny>("heal", ()).await.map(drop)
    }

    pub async fn add_node(&self, node: AddNode) -> Result<Node, Error> {
        self.call("add-node", node).await
    }

    pub async fn find(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.call("find", target.into()).await
    }

    /// Like the method that has the action's name.
    pub async fn act(&self, action: Action, target: impl Into<Target>) -> Result<Node, Error> {
        self.call(action.name(), target.into()).await
    }

    pub async fn kill(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.act(Action::Kill, target).await
    }

    pub async fn stop(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.act(Action::Stop, target).await
    }

    pub async fn pause(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.act(Action::Pause, target).await
    }

    pub async fn cut(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.act(Action::Cut, target).await
    }

    pub async fn fill(&self, target: impl Into<Target>) -> Result<Node, Error> {
        self.act(Action::Fill, target).await
    }

    pub async fn start(&self, node: i32) -> Result<Node, Error> {
        self.act(Action::Start, node).await
    }

    pub async fn resume(&self, node: i32) -> Result<Node, Error> {
        self.act(Action::Resume, node).await
    }

    pub async fn reconnect(&self, node: i32) -> Result<Node, Error> {
        self.act(Action::Reconnect, node).await
    }

    pub async fn free(&self, node: i32) -> Result<Node, Error> {
        self.act(Action::Free, node).await
    }

    /// Delays each of the node's disk syncs, until [`Control::speed_up`]. The node's state stays `running`.
    pub async fn slow(&self, target: impl Into<Target>, delay: Duration) -> Result<Node, Error> {
        let mut request = serde_json::to_value(target.into())?;
        request["delay_ms"] = json!(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        self.call("slow", request).await
    }

    pub async fn speed_up(&self, node: i32) -> Result<Node, Error> {
        self.call("speed-up", Target::Node(node)).await
    }

    pub async fn slow_nodes(&self) -> Result<Vec<SlowNode>, Error> {
        Ok(self.call::<SlowNodes>("slow-nodes", ()).await?.nodes)
    }

    pub async fn create_topic(&self, topic: impl Into<NewTopic>) -> Result<CreatedTopic, Error> {
        self.call("create-topic", topic.into()).await
    }

    /// Deletes a topic for good, so that its name is free.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), Error> {
        let topic = topic.to_owned();
        self.call::<IgnoredAny>("delete-topic", Topic { topic }).await.map(drop)
    }

    /// Deletes all records of a topic. Offsets continue where they ended.
    pub async fn empty_topic(&self, topic: &str) -> Result<(), Error> {
        let topic = topic.to_owned();
        self.call::<IgnoredAny>("empty-topic", Topic { topic }).await.map(drop)
    }

    pub async fn write(
        &self,
        topic: &str,
        records: impl IntoIterator<Item: Into<NewRecord>>,
    ) -> Result<Vec<Position>, Error> {
        let write = Write {
            topic: topic.to_owned(),
            records: records.into_iter().map(Into::into).collect(),
        };
        Ok(self.call::<Records<Position>>("write", write).await?.records)
    }

    /// The whole topic, ordered by partition and offset.
    pub async fn read(&self, read: impl Into<Read>) -> Result<Vec<Record>, Error> {
        Ok(self.call::<Records<Record>>("read", read.into()).await?.records)
    }

    /// Waits until the group has committed every record that is readable now. Without `topics`, the group's own count.
    pub async fn wait_for_group(&self, group: &str, topics: &[&str]) -> Result<(), Error> {
        let wait = WaitForGroup {
            group: group.to_owned(),
            topics: topics.iter().map(|&topic| topic.to_owned()).collect(),
        };
        self.call::<IgnoredAny>("wait-for-group", wait).await.map(drop)
    }

    /// Waits until the group's members fetch their partitions, and so receive every later record. Returns their number.
    pub async fn wait_for_consumers(&self, wait: impl Into<WaitForConsumers>) -> Result<usize, Error> {
        Ok(self.call::<Members>("wait-for-consumers", wait.into()).await?.members)
    }

    /// Tells every member to rejoin, and returns their number.
    pub async fn rebalance(&self, group: &str) -> Result<usize, Error> {
        let group = group.to_owned();
        Ok(self.call::<Members>("rebalance", Group { group }).await?.members)
    }

    /// Removes every member as if its session had expired, and returns their number.
    pub async fn evict(&self, group: &str) -> Result<usize, Error> {
        self.evict_except(group, Vec::new()).await
    }

    /// Like [`Control::evict`], but spares the members with these ids.
    pub async fn evict_except(&self, group: &str, except: Vec<String>) -> Result<usize, Error> {
        let group = group.to_owned();
        Ok(self.call::<Members>("evict", Evict { group, except }).await?.members)
    }

    /// Aborts every open transaction as if it had timed out, and returns the transactional ids.
    pub async fn abort_transactions(&self) -> Result<Vec<String>, Error> {
        Ok(self.call::<Aborted>("abort-transactions", ()).await?.transactional_ids)
    }

    pub async fn inject(&self, fault: Fault) -> Result<InjectedFault, Error> {
        self.call("inject", fault).await
    }

    /// Given an [`InjectedFault`], waits until that fault has fired as often as it can.
    pub async fn wait_for_fault(&self, wait: impl Into<WaitForFault>) -> Result<InjectedFault, Error> {
        self.call("wait-for-fault", wait.into()).await
    }

    /// The faults whose kind is a [`FaultKind`](crate::FaultKind).
    pub async fn faults(&self) -> Result<Vec<InjectedFault>, Error> {
        self.any_faults().await.map(basic)
    }

    /// Removes one fault or all. Returns the removed faults that [`Control::faults`] would list.
    pub async fn clear_faults(&self, id: Option<u64>) -> Result<Vec<InjectedFault>, Error> {
        self.clear_any_faults(id).await.map(basic)
    }

    pub async fn inject_any(&self, fault: AnyFault) -> Result<InjectedFault<AnyFault>, Error> {
        self.call("inject", fault).await
    }

    pub async fn wait_for_any_fault(&self, wait: impl Into<WaitForFault>) -> Result<InjectedFault<AnyFault>, Error> {
        self.call("wait-for-fault", wait.into()).await
    }

    pub async fn any_faults(&self) -> Result<Vec<InjectedFault<AnyFault>>, Error> {
        Ok(self.call::<Faults>("faults", ()).await?.faults)
    }

    pub async fn clear_any_faults(&self, id: Option<u64>) -> Result<Vec<InjectedFault<AnyFault>>, Error> {
        Ok(self.call::<Faults>("clear-faults", ClearFaults { id }).await?.faults)
    }

    /// Begins a new trace of the clients' writes and commits.
    pub async fn start_trace(&self) -> Result<(), Error> {
        self.call::<IgnoredAny>("start-trace", ()).await.map(drop)
    }

    pub async fn read_trace(&self, read: ReadTrace) -> Result<Vec<TraceEntry>, Error> {
        Ok(self.call::<Trace>("read-trace", read).await?.entries)
    }

    pub async fn stop_trace(&self) -> Result<(), Error> {
        self.call::<IgnoredAny>("stop-trace", ()).await.map(drop)
    }

    async fn call<T: DeserializeOwned>(&self, operation: &str, request: impl Serialize) -> Result<T, Error> {
        let response = self.exchange(operation, serde_json::to_value(request)?).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    async fn exchange(&self, operation: &str, mut body: Value) -> Result<Vec<u8>, Error> {
        body["timeout_ms"] = json!(self.timeout.as_millis());
        let bad_access = || Error::BadAccess(self.access.control.clone());
        let url = format!("{}/{operation}", self.access.control).parse();
        let mut request = Request::new(Method::POST, url.map_err(|_| bad_access())?).body(body.to_string());
        let token = HeaderValue::try_from(format!("Bearer {}", self.access.token));
        request.headers.insert(AUTHORIZATION, token.map_err(|_| bad_access())?);
        let (client, no_proxies) = (Client::default(), Proxies::default());
        let response = tokio::time::timeout(self.timeout + GRACE, client.send(request, &no_proxies)).await;
        let response = response.map_err(|_| Error::Silent)?.map_err(Error::Gone)?;
        let is_success = response.status().is_success();
        let bytes = response.read(RESPONSE_BYTES_MAX, GRACE).await.map_err(Error::Gone)?;
        if is_success {
            Ok(bytes)
        } else {
            Err(serde_json::from_slice::<Problem>(&bytes)?.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_runs_while_its_file_is_locked() {
        let folder = tempfile::tempdir().unwrap();
        let runs = || Control::in_folder(folder.path()).is_ok();
        assert!(!runs());
        let path = folder.path().join(Access::FILE);
        std::fs::write(&path, r#"{"control": "http://127.0.0.1:1/control/v1", "token": "t"}"#).unwrap();
        assert!(!runs(), "the file of an earlier run");
        let file = File::open(&path).unwrap();
        file.lock().unwrap();
        assert!(runs());
    }
}
