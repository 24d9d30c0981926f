//! What runs beside the load: a client and group members in their own processes, for faults that hit clients, and
//! transactions.

use std::collections::BTreeMap;

use anyhow::Context;
use klamm_client::admin::Admin;
use klamm_verify::{Run, Verdict};

use crate::catch_up;
use crate::client_process::ClientProcess;
use crate::fault::{Fault, Step};
use crate::members::Members;
use crate::transactions::Transactions;

/// Those that a fault needs.
pub struct Others {
    client: Option<ClientProcess>,
    members: Option<Members>,
    transactions: Option<Transactions>,
}

impl Others {
    pub async fn start(fault: &Fault, run: &Run) -> anyhow::Result<Others> {
        let (bootstrap, topic) = (&run.load().bootstrap, &run.load().topic);
        let admin = run.client().admin();
        if fault.steps.contains(&Step::FallBehind) {
            catch_up::create(&admin, topic).await?;
        }
        Ok(Others {
            client: match fault.with_client {
                true => Some(ClientProcess::start(bootstrap, &format!("{topic}-client")).await?),
                false => None,
            },
            members: match fault.members {
                Some(protocol) => Some(Members::start(bootstrap, topic, protocol, admin).await?),
                None => None,
            },
            transactions: match fault.with_transactions {
                true => Some(Transactions::start(run.load()).await?),
                false => None,
            },
        })
    }

    pub fn client(&mut self) -> anyhow::Result<&mut ClientProcess> {
        let client = self.client.as_mut();
        client.context("this fault has no client process")
    }

    pub fn members(&mut self) -> anyhow::Result<&mut Members> {
        let members = self.members.as_mut();
        members.context("this fault has no member processes")
    }

    /// The coordinator of the transactions.
    pub async fn transaction_coordinator(&self, admin: &Admin) -> anyhow::Result<i32> {
        let transactions = self.transactions.as_ref();
        transactions
            .context("this fault has no transactions")?
            .coordinator(admin)
            .await
    }

    /// Ends all of them and returns their measurements. Call it after the last write to the load's topic.
    ///
    /// # Errors
    /// One of them has seen something wrong.
    pub async fn finish(&mut self, verdict: &mut Verdict) -> anyhow::Result<BTreeMap<String, Vec<f64>>> {
        let mut figures = BTreeMap::new();
        if let Some(members) = self.members.take() {
            let (finding, stable_after) = members.finish().await?;
            figures.insert("stable after s".to_owned(), stable_after);
            figures.insert("redelivered".to_owned(), vec![finding.redelivered as f64]);
            figures.insert("stale reads".to_owned(), vec![finding.stale_reads as f64]);
        }
        if let Some(transactions) = self.transactions.take() {
            figures.append(&mut transactions.finish(verdict).await?);
        }
        if let Some(client) = self.client.take() {
            let told = client.finish().await;
            told.context("finishing the client that runs in its own process")?
                .add_to(verdict)?;
        }
        Ok(figures)
    }
}
