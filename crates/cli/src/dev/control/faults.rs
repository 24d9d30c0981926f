//! The operations on request faults and the trace, and the abort of open transactions.

use klamm_client::admin::{TransactionDescription, TransactionState};
use klamm_client::{Client, ErrorCode};
use klamm_control::{
    Aborted, AnyFault, ClearFaults, Code, Faults, InjectedFault, Problem, ReadTrace, Trace, WaitForFault,
};
use klamm_types::counted;
use klamm_wire::EndTxnRequest;

use super::kafka::{accept, problem, retry};
use super::{Dev, Wait};
use crate::dev::trace::Tracer;

/// From this version on, EndTxn raises the producer's epoch, as a timeout does.
const END_WITH_NEW_EPOCH: i16 = 5;

impl Dev {
    /// Returns once no request can escape the fault.
    pub(super) async fn inject(&self, fault: AnyFault, wait: &Wait) -> Result<InjectedFault<AnyFault>, Problem> {
        let faults = &self.nodes.shared.faults;
        // The event is noted under the lock, so that it precedes the events of the fault's hits.
        let injected = faults.with(|rules| {
            let injected = rules.inject(fault)?;
            self.note(&format!("inject fault {} ({})", injected.id, injected.fault));
            Ok::<_, Problem>(injected)
        })?;
        self.await_watch(&format!("fault {}", injected.id), wait).await;
        Ok(injected)
    }

    /// Waits until every node reports the requests that the rules need now.
    async fn await_watch(&self, purpose: &str, wait: &Wait) {
        let version = self.nodes.shared.faults.watch().borrow().version;
        for (node, process) in self.nodes.all() {
            while !process.watches(version) {
                wait.pause(format!("node {} has not confirmed {purpose}", node.id))
                    .await;
            }
        }
    }

    pub(super) async fn replace_tracer(&self, tracer: Option<Tracer>, wait: &Wait) {
        self.nodes.shared.faults.with(|rules| rules.tracer = tracer);
        self.await_watch("the change of the trace", wait).await;
    }

    pub(super) async fn read_trace(&self, wanted: ReadTrace, wait: &Wait) -> Result<Trace, Problem> {
        let faults = &self.nodes.shared.faults;
        wait.note("the trace has no new entry");
        loop {
            let traced = faults.traced.notified();
            let entries = faults.with(|rules| Some(rules.tracer.as_ref()?.after(wanted.after)));
            let entries =
                entries.ok_or_else(|| Code::Refused.because("no trace is running; send start-trace first"))?;
            if !wanted.wait || !entries.is_empty() {
                return Ok(Trace { entries });
            }
            traced.await;
        }
    }

    pub(super) fn faults(&self) -> Faults {
        let faults = self.nodes.shared.faults.with(|rules| rules.faults().cloned().collect());
        Faults { faults }
    }

    pub(super) async fn wait_for_fault(
        &self,
        wanted: WaitForFault,
        wait: &Wait,
    ) -> Result<InjectedFault<AnyFault>, Problem> {
        let id = wanted.id;
        loop {
            let found = self.faults().faults.into_iter().find(|fault| fault.id == id);
            let found = found.ok_or_else(|| no_fault(id))?;
            let (fired, times) = (found.fired, found.fault.times);
            match wanted.fired.unwrap_or(times) {
                count if count > times => {
                    return Err(Code::Invalid.because(format!("fault {id} fires only {}", counted(times, "time"))));
                }
                count if fired >= count => return Ok(found),
                count => {
                    wait.pause(format!(
                        "fault {id} ({}) has fired {fired} of {count} times",
                        found.fault
                    ))
                    .await
                }
            }
        }
    }

    pub(super) fn clear_faults(&self, wanted: ClearFaults) -> Result<Faults, Problem> {
        let faults = self.nodes.shared.faults.with(|rules| rules.clear(wanted.id));
        if let (Some(id), true) = (wanted.id, faults.is_empty()) {
            return Err(no_fault(id));
        }
        for waiting in faults.iter().filter(|one| one.fired < one.fault.times) {
            self.note(&format!(
                "clear fault {}, which has fired {}",
                waiting.id,
                counted(waiting.fired, "time")
            ));
        }
        Ok(Faults { faults })
    }

    pub(super) async fn abort_transactions(&self, wait: &Wait) -> Result<Aborted, Problem> {
        let client = self.client(wait).await?;
        let (admin, mut transactional_ids) = (client.admin(), Vec::new());
        let listed = admin.list_transactions().await.map_err(problem)?;
        for listed in listed.into_iter().filter(|one| one.state == TransactionState::Ongoing) {
            let id = listed.transactional_id;
            loop {
                let described = admin.describe_transactions(&[id.as_str()]).await.map_err(problem)?;
                let Some(open) = described.iter().find(|one| one.state == TransactionState::Ongoing) else {
                    break;
                };
                match self.abort(&client, open).await {
                    Ok(()) => {
                        self.note(&format!("abort the transaction of {id}"));
                        transactional_ids.push(id);
                        break;
                    }
                    // The transaction has ended meanwhile.
                    Err(error) if error.downcast_ref().is_some_and(is_overtaken) => break,
                    Err(error) => retry(error, wait).await?,
                }
            }
        }
        Ok(Aborted { transactional_ids })
    }

    async fn abort(&self, client: &Client, open: &TransactionDescription) -> anyhow::Result<()> {
        let request = EndTxnRequest {
            transactional_id: &open.transactional_id,
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            committed: false,
        };
        let connection = self.connection(client, open.coordinator).await?;
        let reply = connection.call(&request, END_WITH_NEW_EPOCH).await?;
        Ok(accept(reply.read::<EndTxnRequest<'_>>()?.error_code, &[])?)
    }
}

fn is_overtaken(code: &ErrorCode) -> bool {
    matches!(code, ErrorCode::InvalidTxnState | ErrorCode::ProducerFenced)
}

fn no_fault(id: u64) -> Problem {
    Code::NotFound.because(format!("there is no fault {id}"))
}
