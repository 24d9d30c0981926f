//! ApiVersions (18): the APIs and features of this broker. Nearly every client sends it first, and clients of any age
//! must be able to read the response.

use klamm_metadata::Image;
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;
use klamm_wire::api_versions_request::ApiVersionsRequest;
use klamm_wire::api_versions_response::{ApiVersion, ApiVersionsResponse};

use super::features;
use crate::advertised;
use crate::context::Client;
use crate::net::request::{Answer, Request, Served};
use crate::prompts::Software;

const SOFTWARE_FROM: i16 = 3;

pub(crate) fn answer(client: &Client, request: &Request, served: Served) -> Answer {
    if served == Served::UnknownApiVersions {
        // The oldest response format, which every client can read, with the versions that the client may use instead.
        let own = advertised::table().filter(|row| row.key == ApiKey::ApiVersions);
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            api_keys: own.map(|row| listed(&row)).collect(),
            ..Default::default()
        };
        return request.answer_in(&response, 0);
    }
    let body = request.body();
    let asked: ApiVersionsRequest<'_> = request.decode(&body)?;
    if let Err(code) = check(client, &asked, request.version) {
        let error_code = code.code();
        return request.answer(&ApiVersionsResponse {
            error_code,
            ..Default::default()
        });
    }
    let software = Software::named(asked.client_software_name, asked.client_software_version);
    if request.version >= SOFTWARE_FROM {
        client.peer_state.note_software(software);
        client.note_suspects();
    }
    let image = client.image();
    let mut response = response(&image, request.version);
    // Other clients have no use for Klamm's own APIs, and might reject a key that Kafka does not have.
    if !software.is_klamm() {
        response.api_keys.retain(|api| api.api_key < ApiKey::ManagePlan.code());
    }
    request.answer(&response)
}

/// A client may name the cluster and node that it expects. If another node has taken over the address, the client must
/// bootstrap again (KIP-1242).
fn check(client: &Client, asked: &ApiVersionsRequest<'_>, version: i16) -> Result<(), ErrorCode> {
    let named = is_name(asked.client_software_name) && is_name(asked.client_software_version);
    if version >= SOFTWARE_FROM && !named {
        return Err(ErrorCode::InvalidRequest);
    }
    let own = client.local_node();
    match (asked.cluster_id, asked.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (Some(_), -1) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) if cluster == own.cluster_id() && node == own.node_id().0 => Ok(()),
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

fn response(image: &Image, version: i16) -> ApiVersionsResponse<'_> {
    ApiVersionsResponse {
        api_keys: advertised::table().map(|row| listed(&row)).collect(),
        supported_features: features::supported(version),
        // The epoch must never decrease, and neither does the index of the last applied metadata entry.
        finalized_features_epoch: i64::try_from(image.applied_index()).unwrap_or(i64::MAX),
        finalized_features: features::finalized(image),
        ..Default::default()
    }
}

fn listed(row: &advertised::AdvertisedApi) -> ApiVersion {
    ApiVersion {
        api_key: row.key.code(),
        min_version: row.listed.min,
        max_version: row.listed.max,
    }
}

/// Kafka's rule for the name and version of a client's software: letters, digits, `-` and `.`, with a letter or digit
/// at both ends.
fn is_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    ends.iter().all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_client_software() {
        for good in ["a", "apache-kafka-java", "4.3.1", "A9"] {
            assert!(is_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", ".", "a b", "ü", "a_b"] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
