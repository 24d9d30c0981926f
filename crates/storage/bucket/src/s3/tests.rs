//! The S3 store against a fake network: no test opens a socket.

use std::collections::VecDeque;
use std::time::Duration;

use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{HeaderMap, Response};
use object_store::client::{HttpError, HttpRequest, HttpResponse, HttpResponseBody};
use parking_lot::Mutex;

use super::*;
use crate::bucket::Threads;
use crate::{Bucket, Credentials, Encryption, Operation};

const KEYS: &str = r#"{"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
const ASSUMED: &str = "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>ROLE</AccessKeyId>\
    <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></Response>";

/// Gives the prepared responses in order, and then never answers.
#[derive(Debug, Default)]
struct Fake {
    responses: Mutex<VecDeque<HttpResponse>>,
    requests: Mutex<Vec<(String, HeaderMap)>>,
}

#[async_trait]
impl HttpService for Fake {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let line = format!("{} {}", request.method(), request.uri());
        self.requests.lock().push((line, request.headers().clone()));
        let response = self.responses.lock().pop_front();
        match response {
            Some(response) => Ok(response),
            None => std::future::pending().await,
        }
    }
}

impl Fake {
    fn answers(&self, status: u16, body: &str) {
        self.answers_with(status, &[], body.to_owned().into(), body.len());
    }

    fn answers_with(&self, status: u16, headers: &[(&str, &str)], body: HttpResponseBody, length: usize) {
        let mut response = Response::builder().status(status);
        for (name, value) in [("etag", "tag"), ("content-length", &length.to_string())]
            .iter()
            .chain(headers)
        {
            response = response.header(*name, *value);
        }
        self.responses.lock().push_back(response.body(body).unwrap());
    }

    fn lines(&self) -> Vec<String> {
        self.requests.lock().iter().map(|(line, _)| line.clone()).collect()
    }

    /// A header of the latest request, or an empty text.
    fn header(&self, name: &str) -> String {
        let requests = self.requests.lock();
        let value = requests.last().unwrap().1.get(name);
        value.map_or("", |value| value.to_str().unwrap()).to_owned()
    }
}

fn with_keys() -> Settings {
    Settings {
        access_key_id: Some("KEY".to_owned()),
        secret_access_key: Some("hunter2".to_owned()),
        ..Settings::default()
    }
}

fn open(settings: &Settings, variables: &[(&str, &str)]) -> Result<(Arc<Fake>, Bucket), OpenError> {
    let fake = Arc::new(Fake::default());
    let variable = |name: &str| {
        variables
            .iter()
            .find(|pair| pair.0 == name)
            .map(|pair| pair.1.to_owned())
    };
    let store = S3::new("logs", "eu", settings, fake.clone(), &variable)?;
    let url = "s3://logs/eu".parse().unwrap();
    Ok((fake, Bucket::new(url, Box::new(store), Threads::Callers)))
}

async fn put(fake: &Fake, bucket: &Bucket) {
    fake.answers(200, "");
    bucket.put("a/b", vec![Bytes::from("value")]).await.unwrap();
}

#[tokio::test]
async fn the_settings_choose_the_address_and_the_encryption() {
    for (endpoint, path_style, expected) in [
        (None, None, "https://logs.s3.eu-west-1.amazonaws.com"),
        (None, Some(true), "https://s3.eu-west-1.amazonaws.com/logs"),
        (Some("http://store.test:9000/"), None, "http://store.test:9000/logs"),
        (Some("https://store.test"), Some(false), "https://logs.store.test"),
    ] {
        let settings = Settings {
            endpoint: endpoint.map(str::to_owned),
            path_style,
            encryption: Some(Encryption::Kms),
            kms_key_id: Some("mine".to_owned()),
            ..with_keys()
        };
        let (fake, bucket) = open(&settings, &[("AWS_REGION", "eu-west-1")]).unwrap();
        put(&fake, &bucket).await;
        assert_eq!(fake.lines(), [format!("PUT {expected}/eu/a/b")]);
        assert_eq!(fake.header("x-amz-server-side-encryption"), "aws:kms");
        assert_eq!(fake.header("x-amz-server-side-encryption-aws-kms-key-id"), "mine");
    }
}

#[tokio::test]
async fn each_source_of_credentials_asks_only_its_own_service() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "token").unwrap();
    let token = token.path().to_str().unwrap();
    let all = [
        ("AWS_ACCESS_KEY_ID", "VARIABLE"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_ENDPOINT_URL_STS", "https://sts.test"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://instance.test"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://pod.test/keys"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
    ];
    let cases: [(Credentials, &[&str], &str, &str); 5] = [
        (
            Credentials::Environment,
            &[],
            "PUT https://logs.s3",
            "Credential=VARIABLE/",
        ),
        (
            Credentials::WebIdentity,
            &[ASSUMED],
            "POST https://sts.test",
            "Credential=ROLE/",
        ),
        (
            Credentials::Container,
            &[KEYS],
            "GET http://pod.test/keys",
            "Credential=ROLE/",
        ),
        (
            Credentials::Instance,
            &["t", "role", KEYS],
            "PUT http://instance.test/",
            "Credential=ROLE/",
        ),
        (Credentials::Anonymous, &[], "PUT https://logs.s3", ""),
    ];
    for (source, answers, first_request, signer) in cases {
        let settings = Settings {
            credentials: Some(source),
            ..Settings::default()
        };
        let (fake, bucket) = open(&settings, &all).unwrap();
        answers.iter().for_each(|answer| fake.answers(200, answer));
        put(&fake, &bucket).await;
        put(&fake, &bucket).await;
        let (lines, authorization) = (fake.lines(), fake.header("authorization"));
        assert!(lines[0].starts_with(first_request), "{source:?}: {lines:?}");
        assert_eq!(lines.len(), answers.len() + 2, "{source:?} must keep its keys");
        assert!(authorization.contains(signer) && authorization.is_empty() == signer.is_empty());
    }
}

#[test]
fn missing_credentials_never_fall_back_on_the_instance() {
    for credentials in [None, Some(Credentials::WebIdentity), Some(Credentials::Container)] {
        let settings = Settings {
            credentials,
            ..Settings::default()
        };
        let error = open(&settings, &[("AWS_ROLE_ARN", "role")]).unwrap_err();
        assert!(matches!(error, OpenError::NoCredentials { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_replaced_file_changes_the_keys() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |id: &str| {
        let keys = |id| format!("aws_access_key_id = {id}\naws_secret_access_key = s\n");
        std::fs::write(&file, format!("[default]\n{}[other]\n{}", keys(id), keys("OTHER"))).unwrap();
    };
    write("OLD");
    let settings = Settings {
        credentials_file: Some(file.path().to_owned()),
        ..Settings::default()
    };
    let (fake, bucket) = open(&settings, &[]).unwrap();
    std::fs::write(&file, "[default]\naws_access_key_id = HALF").unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(1)).await;
    put(&fake, &bucket).await;
    assert!(fake.header("authorization").contains("Credential=OLD/"));
    write("NEW");
    tokio::time::advance(Duration::from_secs(1)).await;
    put(&fake, &bucket).await;
    assert!(fake.header("authorization").contains("Credential=NEW/"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_has_a_cause_and_repeats_no_secret() {
    for (status, code, attempts, expected) in [
        (404, "NoSuchKey", 1, "the object does not exist"),
        (404, "NoSuchBucket", 1, "the bucket does not exist"),
        (404, "", 1, "the request is refused: "),
        (416, "InvalidRange", 1, "ends before the requested range"),
        (
            403,
            "SignatureDoesNotMatch",
            1,
            "answered 403 Forbidden (SignatureDoesNotMatch)",
        ),
        (400, "ExpiredToken", 2, "access is denied: "),
        (301, "PermanentRedirect", 1, "set bucket_region to eu-north-1"),
        (503, "SlowDown", 8, "the store is unavailable: "),
    ] {
        let (fake, bucket) = open(&with_keys(), &[]).unwrap();
        let body = format!("<Error><Code>{code}</Code><Token-0>hunter2</Token-0></Error>");
        for _ in 0..attempts {
            fake.answers_with(
                status,
                &[("x-amz-bucket-region", "eu-north-1")],
                body.clone().into(),
                body.len(),
            );
        }
        let error = bucket.get_range("a/b", 0..5).await.unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with("cannot read s3://logs/eu/a/b: "), "{text}");
        assert!(
            text.contains(expected) && !format!("{error:?}").contains("hunter2"),
            "{text}"
        );
        assert_eq!(bucket.counts(Operation::Get).requests, attempts, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_is_complete_or_fails_within_its_deadline() {
    let (fake, bucket) = open(&with_keys(), &[]).unwrap();
    let timed_out = Cause::TimedOut(Duration::from_secs(10));
    assert_eq!(bucket.get("a", 5).await.unwrap_err().cause, timed_out);
    let endless = StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, HttpError>>());
    fake.answers_with(200, &[], HttpResponseBody::new(endless), 5);
    assert_eq!(bucket.get("a", 5).await.unwrap_err().cause, timed_out);
    assert_eq!(bucket.failure().unwrap().cause, timed_out);

    fake.answers_with(206, &[("content-range", "bytes 2-4/5")], "llo".to_owned().into(), 3);
    assert_eq!(bucket.get_range("a", 2..9).await.unwrap_err().cause, Cause::Short);
    for body in ["hel", "hello, world", "hello"] {
        fake.answers_with(200, &[], body.to_owned().into(), 5);
    }
    assert_eq!(bucket.get("a", 5).await.unwrap(), "hello");
    assert_eq!(bucket.failure(), None);
}

#[tokio::test]
async fn every_upload_is_checked_by_a_crc_or_else_by_its_signature() {
    let (fake, bucket) = open(&with_keys(), &[]).unwrap();
    let is_signed = || fake.header("x-amz-content-sha256").len() == 64;
    put(&fake, &bucket).await;
    assert!(!is_signed() && !fake.header("x-amz-checksum-crc64nvme").is_empty());
    fake.answers(400, "<Error><Code>InvalidArgument</Code></Error>");
    put(&fake, &bucket).await;
    put(&fake, &bucket).await;
    assert!(is_signed() && fake.header("x-amz-checksum-crc64nvme").is_empty());
    assert_eq!(fake.lines().len(), 4);
}

#[tokio::test]
async fn a_listing_follows_its_pages_and_skips_foreign_objects() {
    let (fake, bucket) = open(&with_keys(), &[]).unwrap();
    let page = |keys: &[&str], more: &str| {
        let time = "<LastModified>1970-01-01T00:00:02Z</LastModified>";
        let entry = |key: &&str| format!("<Contents><Key>{key}</Key><Size>7</Size>{time}</Contents>");
        format!(
            "<ListBucketResult>{}{more}</ListBucketResult>",
            keys.iter().map(entry).collect::<String>()
        )
    };
    let more = "<NextContinuationToken>next</NextContinuationToken>";
    fake.answers(200, &page(&["eu/a/", "eu/a/1", "eu/a/my notes"], more));
    fake.answers(200, &page(&["eu/a/2"], ""));
    let object = |key: &str| Object {
        key: key.to_owned(),
        size: 7,
        modified_ms: 2000,
    };
    assert_eq!(bucket.list("a").await.unwrap(), [object("a/1"), object("a/2")]);
    assert!(fake.lines()[1].contains("continuation-token=next&list-type=2&prefix=eu%2Fa%2F"));
    fake.answers(
        200,
        &page(&[], "<CommonPrefixes><Prefix>eu/a/x/</Prefix></CommonPrefixes>"),
    );
    assert_eq!(bucket.list_folders("a").await.unwrap(), ["x"]);
}

#[tokio::test]
async fn a_malformed_key_does_not_spoil_its_listing() {
    let (fake, bucket) = open(&with_keys(), &[]).unwrap();
    let folders =
        ["eu//", "eu/a/", "eu/../"].map(|name| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"));
    let object = "<Contents><Key>eu//x</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>";
    fake.answers(
        200,
        &format!("<ListBucketResult>{}{object}</ListBucketResult>", folders.concat()),
    );
    assert_eq!(bucket.list_folders("").await.unwrap(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn credentials_outlast_a_failed_renewal_and_are_renewed_when_rejected() {
    let settings = Settings {
        credentials: Some(Credentials::Container),
        ..Settings::default()
    };
    let (fake, bucket) = open(&settings, &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/keys")]).unwrap();
    let silent = bucket.get("a", 1).await.unwrap_err().to_string();
    assert!(silent.contains("the credential service has not answered"), "{silent}");

    // These keys are due for renewal at once.
    fake.answers(200, &KEYS.replace("2999", "2001"));
    put(&fake, &bucket).await;
    fake.answers(500, "");
    put(&fake, &bucket).await;
    assert!(fake.header("authorization").contains("Credential=ROLE/"));

    fake.answers(400, "<Error><Code>ExpiredToken</Code></Error>");
    fake.answers(200, &KEYS.replace("ROLE", "RENEWED"));
    put(&fake, &bucket).await;
    assert!(fake.header("authorization").contains("Credential=RENEWED/"));
}
