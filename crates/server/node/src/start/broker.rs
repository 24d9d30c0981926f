//! Starts the tasks of the broker role, once the partitions are open and the node follows the metadata.

use std::sync::Arc;

use klamm_broker::coordinator::{self, Coordinators};
use klamm_broker::partitions::{LatencyReporter, Partitions, RecoveryReports};
use klamm_broker::producer_ids::ProducerIds;
use klamm_metadata::feature::supported;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::Listener;
use klamm_metadata_records::requests::RegisterBrokerRequest;
use klamm_types::{BrokerEpoch, NodeId};
use tokio::sync::{oneshot, watch};

use super::{Parts, Starting};
use crate::backend::NodeBackend;
use crate::disk_reports::DiskReports;
use crate::latencies::Assessments;
use crate::lifecycle::directories::DataDirectories;
use crate::membership::{Membership, Standing};
use crate::{Broker, controller_requests, recovered, suspects};

impl Starting {
    pub(super) fn start_broker(
        &self,
        partitions: Partitions,
        report: &RecoveryReports,
        directories: DataDirectories,
        parts: Parts,
    ) -> Broker {
        let id = NodeId(self.config.node_id);
        let (epoch_sender, epoch) = watch::channel(BrokerEpoch::NONE);
        let (standing_sender, standing) = watch::channel(Standing {
            fenced: true,
            ..Standing::default()
        });
        let (goodbye, goodbye_wish) = oneshot::channel();
        let assessments = Assessments::default();
        let membership = Membership {
            controller: parts.controller.clone(),
            client: parts.client.clone(),
            controllers: parts.controllers.clone(),
            partitions: partitions.clone(),
            reporter: LatencyReporter::new(partitions.clone()),
            assessments: assessments.clone(),
            published: parts.published.clone(),
            registration: self.registration(report, &directories),
            directories,
            epoch: epoch_sender,
            standing: standing_sender,
            goodbye: goodbye_wish,
        };
        let failure = self.failure.clone();
        tokio::spawn(async move {
            if let Err(error) = membership.run().await {
                failure.send_replace(Some(error.to_string()));
            }
        });
        self.start_reports(&partitions, &parts, &epoch);
        partitions.start_tier(parts.controllers.clone(), parts.published.watch());
        let producer_ids = ProducerIds::start(id, epoch.clone(), parts.controllers.clone());
        let coordinators = self.start_coordinators(&partitions, &parts, &producer_ids);
        let backend = NodeBackend {
            mirrors: Default::default(),
            clocks: Arc::clone(&self.clocks),
            assessments,
            identity: self.identity.clone(),
            cluster_name: self.cluster_name.clone(),
            config: self.config.clone(),
            partitions: partitions.clone(),
            controllers: parts.controllers,
            client: parts.client.clone(),
            published: parts.published,
            producer_ids,
            coordinators,
            tracer: self.tracer.clone(),
        };
        Broker {
            partitions,
            backend: Arc::new(backend),
            epoch,
            standing,
            goodbye: parking_lot::Mutex::new(Some(goodbye)),
        }
    }

    /// Starts the tasks that carry the partitions' requests, disk states and suspicions to the controller.
    fn start_reports(&self, partitions: &Partitions, parts: &Parts, epoch: &watch::Receiver<BrokerEpoch>) {
        let node = NodeId(self.config.node_id);
        let requests = controller_requests::carry(node, epoch.clone(), partitions.clone(), parts.controllers.clone());
        tokio::spawn(requests);
        let reports = DiskReports {
            node,
            epoch: epoch.clone(),
            partitions: partitions.clone(),
            published: parts.published.clone(),
            controllers: parts.controllers.clone(),
        };
        reports.start(&self.config, self.failure.clone());
        tokio::spawn(suspects::carry(partitions.clone(), parts.client.clone()));
    }

    fn start_coordinators(&self, partitions: &Partitions, parts: &Parts, producer_ids: &ProducerIds) -> Coordinators {
        let coordinators = Coordinators::start(coordinator::Parts {
            node: NodeId(self.config.node_id),
            config: self.config.coordinator_config(),
            partitions: partitions.clone(),
            published: parts.published.clone(),
            controllers: parts.controllers.clone(),
            producer_ids: producer_ids.clone(),
            data_runtime: self.runtimes.data.first().clone(),
        });
        // The cell is empty: a node starts one broker.
        let _ = parts.coordinators.set(coordinators.clone());
        coordinators
    }

    fn registration(&self, report: &RecoveryReports, directories: &DataDirectories) -> RegisterBrokerRequest {
        let http_port = self
            .config
            .http_bind
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok());
        let listeners = self.listeners.iter().map(|listener| Listener {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: u32::from(listener.port),
        });
        RegisterBrokerRequest {
            broker: self.config.node_id,
            incarnation: id_bytes(self.identity.incarnation().as_bytes()),
            listeners: listeners.collect(),
            grpc_address: self.config.grpc_address(),
            http_port: http_port.unwrap_or(0),
            rack: self.config.rack.clone(),
            boot_id: self.boot_id.clone(),
            features: supported(),
            bucket_url: self.config.bucket_url.as_ref().map(ToString::to_string),
            ..recovered::logs(report, directories)
        }
    }
}
