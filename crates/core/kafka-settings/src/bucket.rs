//! Finds the bucket in the settings of Kafka's tiered storage: those of Aiven's plugin, or the folder of Kafka's test
//! plugin. Settings that Klamm cannot honour leave the node without a bucket, and cause a warning.

use crate::properties::Property;
use crate::{Context, Error, TIERED_STORAGE, Translation};

/// The plugin's settings that have a node setting with the same value.
const RENAMED: [(&str, &str); 5] = [
    ("rsm.config.storage.s3.region", "bucket_region"),
    ("rsm.config.storage.s3.endpoint.url", "bucket_endpoint"),
    ("rsm.config.storage.aws.access.key.id", "bucket_access_key_id"),
    ("rsm.config.storage.aws.secret.access.key", "bucket_secret_access_key"),
    ("rsm.config.storage.aws.credentials.file", "bucket_credentials_file"),
];

/// The variables from which the AWS SDK would take credentials, in its order. Its last resort, the instance metadata
/// service, is never chosen without being asked for.
const SOURCES: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "environment"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "web-identity"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "container"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "container"),
];

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    let Some(enable) = context.properties.get(TIERED_STORAGE) else {
        return Ok(());
    };
    if !boolean(enable)? || context.is_native("bucket_url") {
        return Ok(());
    }
    let get = |key| context.properties.get(key);
    let is_encrypted = get("rsm.config.encryption.enabled").map(boolean).transpose()? == Some(true);
    let prefix = get("rsm.config.key.prefix").map_or("", |prefix| prefix.value.trim_matches('/'));
    let folder = get("rsm.config.storage.root").or(get("rsm.config.dir"));
    let outcome = match (get("rsm.config.storage.s3.bucket.name"), folder) {
        _ if is_encrypted && !context.is_native("bucket_encryption") => {
            Err("Klamm does not encrypt objects itself; set KLAMM_BUCKET_ENCRYPTION to let the store encrypt them")
        }
        (Some(name), _) => credentials(context).map(|source| (format!("s3://{}", name.value), name, source)),
        (None, Some(folder)) if folder.value.starts_with('/') => Ok((format!("file://{}", folder.value), folder, None)),
        (None, _) => Err("the settings name no S3 bucket and no absolute folder; set KLAMM_BUCKET_URL"),
    };
    match outcome {
        Err(reason) => out
            .warnings
            .push(format!("{} has no effect, because {reason}", enable.name)),
        Ok((root, origin, source)) => {
            out.set(
                "bucket_url",
                format!("{root}/{prefix}").trim_end_matches('/'),
                &origin.name,
            );
            if let Some((variable, source)) = source {
                out.set("bucket_credentials", source, variable);
            }
            copy_options(context, out)?;
        }
    }
    Ok(())
}

/// The variable that selects the source of credentials, and that source, unless a setting does so.
fn credentials(context: &Context<'_>) -> Result<Option<(&'static str, &'static str)>, &'static str> {
    let is_given = |(kafka, own): &(&str, &str)| context.properties.get(kafka).is_some() || context.is_native(own);
    if context.is_native("bucket_credentials") || RENAMED[2..].iter().any(is_given) {
        return Ok(None);
    }
    let is_set = |name: &str| {
        context
            .input
            .environment
            .get(name)
            .is_some_and(|value| !value.is_empty())
    };
    let found = SOURCES.into_iter().find(|(variable, _)| is_set(variable));
    found
        .map(Some)
        .ok_or("the bucket has no credentials; for an instance's role, set KLAMM_BUCKET_CREDENTIALS=instance")
}

fn copy_options(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    for (kafka, own) in RENAMED {
        if let Some(property) = context.properties.get(kafka) {
            out.set(own, &property.value, &property.name);
        }
    }
    if let Some(style) = context
        .properties
        .get("rsm.config.storage.s3.path.style.access.enabled")
    {
        out.set("bucket_path_style", boolean(style)?.to_string(), &style.name);
    }
    Ok(())
}

fn boolean(property: &Property) -> Result<bool, Error> {
    let value = property.value.to_ascii_lowercase().parse();
    value.map_err(|_| property.invalid("expected true or false"))
}

#[cfg(test)]
mod tests {
    use crate::tests::{KRAFT, gives};
    use crate::{Files, Input, translate};

    const S3: &str = "remote.log.storage.system.enable=true | rsm.config.storage.s3.bucket.name=logs";
    const KEYS: &str = "rsm.config.storage.aws.access.key.id=a | KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY=b";

    #[test]
    fn the_plugins_settings_name_the_bucket() {
        let options = "rsm.config.key.prefix=eu/ | rsm.config.storage.s3.endpoint.url=http://s3:9 \
                       | rsm.config.storage.s3.path.style.access.enabled=TRUE | rsm.config.chunk.size=1 \
                       | remote.log.manager.copy.max.bytes.per.second=5000 \
                       | remote.log.manager.fetch.max.bytes.per.second=9223372036854775807";
        let out = gives(
            &[KRAFT, S3, KEYS, options],
            "bucket_url=s3://logs/eu | bucket_endpoint=http://s3:9 | bucket_path_style=true | bucket_access_key_id=a \
             | bucket_secret_access_key=b | tier_copy_bytes_per_second_max=5000 | tier_fetch_bytes_per_second_max=0",
        );
        assert_eq!((out.warnings.len(), out.unknown.len()), (0, 0));
        let folder = "remote.log.storage.system.enable=true | rsm.config.dir=/tier/";
        gives(&[KRAFT, folder], "bucket_url=file:///tier");
        gives(
            &[KRAFT, S3, KEYS, "--remote.log.storage.system.enable=false"],
            "bucket_url=",
        );
        gives(&[KRAFT, S3, KEYS, "+bucket_url=s3://own"], "bucket_access_key_id=");
    }

    #[test]
    fn a_node_gets_no_bucket_that_is_less_protected_or_unreachable() {
        for (settings, advice) in [
            ("", "KLAMM_BUCKET_CREDENTIALS=instance"),
            ("rsm.config.encryption.enabled=true", "KLAMM_BUCKET_ENCRYPTION"),
        ] {
            let out = gives(&[KRAFT, S3, settings], "bucket_url=");
            assert!(out.warnings.concat().contains(advice), "{settings}");
        }
        gives(&[KRAFT, S3, "+bucket_credentials=instance"], "bucket_url=s3://logs");
    }

    #[test]
    fn the_variables_of_the_aws_sdk_select_the_credentials() {
        struct NoFiles;
        impl Files for NoFiles {
            fn read(&self, _: &str) -> Result<String, String> {
                Err("no such file".to_owned())
            }
            fn exists(&self, _: &str) -> bool {
                false
            }
        }
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let input = Input {
            overrides: vec![
                pair(crate::TIERED_STORAGE, "true"),
                pair("rsm.config.storage.s3.bucket.name", "logs"),
            ],
            environment: [pair("AWS_WEB_IDENTITY_TOKEN_FILE", "/token")].into(),
            ..Input::default()
        };
        let out = translate(&input, &NoFiles).unwrap();
        assert_eq!(out.get("bucket_credentials"), Some("web-identity"));
    }
}
