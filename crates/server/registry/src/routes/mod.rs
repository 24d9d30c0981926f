//! The HTTP routes of Confluent's registry.

mod call;
mod schemas;
mod settings;
mod subjects;
mod versions;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn;
use axum::routing::{MethodRouter, delete, get, post};

use crate::registry::Registry;

/// Larger requests are refused. A schema that fits into a record is at most twice as long in JSON.
const BODY_BYTES_MAX: usize = 4 << 20;

/// Clients probe for newer paths below these, and fall back only if the 404 has the registry's format.
const PREFIXES: [&str; 10] = [
    "/subjects",
    "/schemas",
    "/config",
    "/mode",
    "/compatibility",
    "/contexts",
    "/associations",
    "/v1/metadata",
    "/exporters",
    "/dek-registry",
];

/// The routes of the registry: `/subjects`, `/schemas`, `/config`, `/mode`, `/compatibility`, `/contexts`, `/associations`
/// and `/v1/metadata`. Each request needs an `Extension<Arc<dyn Permits>>`.
pub fn routes(registry: Arc<Registry>) -> Router {
    let whole = vec![
        ("/contexts", get(subjects::contexts)),
        ("/contexts/{context}", delete(subjects::delete_context)),
        ("/v1/metadata/id", get(schemas::cluster)),
        ("/v1/metadata/version", get(schemas::program)),
    ];
    let of_subjects = in_context();
    let mut router = Router::new();
    // Clients name a context either in the subject or by this prefix.
    for prefix in ["", "/contexts/{context}"] {
        for (path, methods) in &of_subjects {
            router = add(router, &format!("{prefix}{path}"), methods);
        }
    }
    for (path, methods) in &whole {
        router = add(router, path, methods);
    }
    for prefix in PREFIXES {
        router = router.nest(prefix, Router::new().fallback(call::not_found));
    }
    router
        .method_not_allowed_fallback(call::method_not_allowed)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(call::name_content))
        .with_state(registry)
}

/// The routes that each context has.
fn in_context() -> Vec<(&'static str, MethodRouter<Arc<Registry>>)> {
    vec![
        ("/subjects", get(subjects::list)),
        ("/subjects/{subject}", post(subjects::lookup).delete(subjects::delete)),
        ("/subjects/{subject}/metadata", get(versions::with_metadata)),
        (
            "/subjects/{subject}/versions",
            get(versions::list).post(subjects::register),
        ),
        (
            "/subjects/{subject}/versions/{version}",
            get(versions::get).delete(versions::delete),
        ),
        ("/subjects/{subject}/versions/{version}/schema", get(versions::text)),
        (
            "/subjects/{subject}/versions/{version}/referencedby",
            get(versions::referring),
        ),
        ("/compatibility/subjects/{subject}/versions", post(subjects::test)),
        (
            "/compatibility/subjects/{subject}/versions/{version}",
            post(subjects::test),
        ),
        ("/schemas", get(schemas::list)),
        ("/schemas/types", get(schemas::types)),
        ("/schemas/ids/{id}", get(schemas::by_id)),
        ("/schemas/ids/{id}/schema", get(schemas::text)),
        ("/schemas/ids/{id}/subjects", get(schemas::subjects)),
        ("/schemas/ids/{id}/versions", get(schemas::versions)),
        ("/schemas/guids/{guid}", get(schemas::by_guid)),
        ("/schemas/guids/{guid}/ids", get(schemas::ids)),
        (
            "/config",
            get(settings::get).put(settings::change).delete(settings::delete),
        ),
        (
            "/config/{subject}",
            get(settings::get).put(settings::change).delete(settings::delete),
        ),
        (
            "/mode",
            get(settings::mode)
                .put(settings::set_mode)
                .delete(settings::delete_mode),
        ),
        (
            "/mode/{subject}",
            get(settings::mode)
                .put(settings::set_mode)
                .delete(settings::delete_mode),
        ),
        ("/associations/subjects/{subject}", get(schemas::associations)),
        ("/associations/resources/{resource}", get(schemas::associations)),
        (
            "/associations/resources/{namespace}/{resource}",
            get(schemas::associations),
        ),
    ]
}

/// Some clients end the path with a slash.
fn add(router: Router<Arc<Registry>>, path: &str, methods: &MethodRouter<Arc<Registry>>) -> Router<Arc<Registry>> {
    router
        .route(path, methods.clone())
        .route(&format!("{path}/"), methods.clone())
}
