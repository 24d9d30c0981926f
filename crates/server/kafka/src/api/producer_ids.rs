//! InitProducerId (22) gives an idempotent or transactional producer its id and its epoch.

use klamm_coordinator::Producer;
use klamm_types::ErrorCode;
use klamm_wire::init_producer_id_request::InitProducerIdRequest;
use klamm_wire::init_producer_id_response::InitProducerIdResponse;

use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::transactions;

pub(crate) async fn init(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: InitProducerIdRequest<'_> = request.decode(&body)?;
    let result = match (no_producer_id(&asked), asked.transactional_id) {
        (Some(code), _) => Err(code),
        (None, Some(id)) => transactions::init(client, request.version, id, &asked).await,
        // A producer that sends its previous id gets a new one, because it can no longer use the old one.
        (None, None) => new_producer(client).await,
    };
    request.answer(&match result {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Err(code) => InitProducerIdResponse {
            error_code: code.code(),
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        },
    })
}

async fn new_producer(client: &Client) -> Result<Producer, ErrorCode> {
    client.access().check_idempotent_producer()?;
    let id = client.producers().allocate_producer_id().await?;
    Ok(transactions::producer(id.0, 0))
}

/// Without a transactional id, the transaction timeout means nothing, and clients send arbitrary values.
fn no_producer_id(asked: &InitProducerIdRequest<'_>) -> Option<ErrorCode> {
    match asked.transactional_id {
        Some("") => Some(ErrorCode::InvalidRequest),
        _ if (asked.producer_id == -1) != (asked.producer_epoch == -1) => Some(ErrorCode::InvalidRequest),
        _ => None,
    }
}
