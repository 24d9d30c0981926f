//! DescribeClientQuotas (48) and AlterClientQuotas (49). The controller validates and decides changes.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_broker::backend::RequestError;
use klamm_metadata::access::Operation;
use klamm_metadata::quota::{ENTITIES_MAX, Entity, EntityType, Name, Values};
use klamm_metadata_records::metadata::QuotaEntityPart;
use klamm_metadata_records::requests::{self, QuotaAlteration, QuotaAlterationResult, QuotaChange};
use klamm_types::ErrorCode;
use klamm_wire::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    Float64, alter_client_quotas_response as altered, describe_client_quotas_response as described,
};

use super::controller;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

/// The request has no timeout of its own. This one is below clients' default request timeout.
const TIMEOUT: Duration = Duration::from_secs(25);
const CHANGE_BYTES_MAX: usize = 1 << 20;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// The parts that an entity must have. `None` matches every name, and the default.
type Filter = BTreeMap<EntityType, Option<Name>>;

pub(crate) fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeClientQuotasRequest<'_> = request.decode(&body)?;
    let permitted = client.access().check(Operation::DescribeConfigs, Resource::Cluster);
    let filter = match permitted.map_err(RequestError::from).and_then(|()| filter(&asked)) {
        Ok(filter) => filter,
        Err(error) => {
            return request.answer(&DescribeClientQuotasResponse {
                error_code: error.code.code(),
                error_message: message(&error.message),
                entries: None,
                ..Default::default()
            });
        }
    };
    let image = client.image();
    let entities = image.quotas().entities().iter();
    let found = entities
        .filter(|(entity, _)| matches(&filter, entity) && (!asked.strict || entity.parts().count() == filter.len()));
    request.answer(&DescribeClientQuotasResponse {
        entries: Some(found.map(|(entity, values)| description(entity, values)).collect()),
        ..Default::default()
    })
}

fn filter(asked: &DescribeClientQuotasRequest<'_>) -> Result<Filter, RequestError> {
    let invalid = |message: String| RequestError {
        code: ErrorCode::InvalidRequest,
        message,
    };
    let mut filter = Filter::new();
    for component in &asked.components {
        let key = component.entity_type;
        let entity_type = EntityType::from_key(key).ok_or_else(|| match key {
            "" => invalid("Invalid empty entity type.".to_owned()),
            _ => RequestError {
                code: ErrorCode::UnsupportedVersion,
                message: format!("Unsupported entity type {key:.100}"),
            },
        })?;
        let name = match (component.match_type, component.r#match) {
            // An invalid name matches nothing.
            (MATCH_EXACT, Some(name)) => {
                Some(Name::parse(entity_type, Some(name)).unwrap_or_else(|_| Name::Exact(name.to_owned())))
            }
            (MATCH_DEFAULT, None) => Some(Name::Default),
            (MATCH_ANY, None) => None,
            (MATCH_EXACT..=MATCH_ANY, _) => {
                return Err(invalid(
                    "an exact match requires a name, and other match types forbid one".to_owned(),
                ));
            }
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        if filter.insert(entity_type, name).is_some() {
            return Err(invalid(format!(
                "Entity type {key} cannot appear more than once in the filter."
            )));
        }
    }
    if filter.len() > 1 && filter.contains_key(&EntityType::Ip) {
        return Err(invalid(
            "Invalid entity filter component combination: an ip filter cannot be combined with a user or client-id filter".to_owned(),
        ));
    }
    Ok(filter)
}

fn matches(filter: &Filter, entity: &Entity) -> bool {
    filter.iter().all(|(&entity_type, wanted)| {
        let name = entity.name(entity_type);
        name.is_some() && (wanted.is_none() || wanted.as_ref() == name)
    })
}

fn description<'a>(entity: &'a Entity, values: &Values) -> described::EntryData<'a> {
    let parts = entity.parts().map(|(entity_type, name)| described::EntityData {
        entity_type: entity_type.key(),
        entity_name: name.exact(),
    });
    let values = values.iter().map(|(kind, &value)| described::ValueData {
        key: kind.key(),
        value: Float64(value),
    });
    described::EntryData {
        entity: parts.collect(),
        values: values.collect(),
    }
}

pub(crate) async fn alter(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AlterClientQuotasRequest<'_> = request.decode(&body)?;
    let outcome = submit(client, &asked, body.len()).await;
    let entries = asked.entries.iter().enumerate().map(|(index, entry)| {
        let (error_code, text) = match &outcome {
            Ok(results) => (code_number(results[index].error_code), &results[index].error_message),
            Err(error) => (error.code.code(), &error.message),
        };
        let parts = entry.entity.iter().map(|part| altered::EntityData {
            entity_type: part.entity_type,
            entity_name: part.entity_name,
        });
        altered::EntryData {
            error_code,
            error_message: message(text),
            entity: parts.collect(),
        }
    });
    request.answer(&AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    })
}

/// Returns one result for each entry.
async fn submit(
    client: &Client,
    asked: &AlterClientQuotasRequest<'_>,
    bytes: usize,
) -> Result<Vec<QuotaAlterationResult>, RequestError> {
    client.access().check(Operation::AlterConfigs, Resource::Cluster)?;
    // An older controller could not decode the request.
    if let Some(message) = client.image().lacks_operations("quotas") {
        let code = ErrorCode::UnsupportedVersion;
        return Err(RequestError { code, message });
    }
    if bytes > CHANGE_BYTES_MAX || asked.entries.len() > ENTITIES_MAX {
        return Err(RequestError {
            code: ErrorCode::PolicyViolation,
            message: format!("the request exceeds {CHANGE_BYTES_MAX} bytes or {ENTITIES_MAX} entities"),
        });
    }
    let reply = controller::submit(client, alteration(asked), TIMEOUT).await?;
    if reply.results.len() == asked.entries.len() {
        Ok(reply.results)
    } else {
        Err(controller::wrong_reply())
    }
}

fn alteration(asked: &AlterClientQuotasRequest<'_>) -> requests::AlterClientQuotasRequest {
    let entries = asked.entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| QuotaEntityPart {
            entity_type: part.entity_type.to_owned(),
            name: part.entity_name.map(str::to_owned),
        });
        let changes = entry.ops.iter().map(|op| QuotaChange {
            key: op.key.to_owned(),
            value: (!op.remove).then_some(op.value.0),
        });
        QuotaAlteration {
            entity: parts.collect(),
            changes: changes.collect(),
        }
    });
    requests::AlterClientQuotasRequest {
        entries: entries.collect(),
        validate_only: asked.validate_only,
    }
}
