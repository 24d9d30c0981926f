//! Every test has its own files and variables, and every endpoint is a server of the test.

use std::collections::BTreeMap;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use x509_cert::der::DateTime;

use super::*;

const BROKER: &str = "b-1.ca-shop-1.abc123.c2.kafka.eu-west-1.amazonaws.com";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "VARIABLE"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const FILES: [(&str, &str); 4] = [
    ("HOME", "/home"),
    ("/token", "a.web.token\n"),
    (
        "/home/.aws/credentials",
        "[default]\naws_access_key_id = DEFAULT # mine\naws_secret_access_key=secret\n\
         [shop]\r\n;aws_access_key_id=OLD\r\naws_access_key_id=SHOP\r\naws_secret_access_key=secret\r\n",
    ),
    (
        "/home/.aws/config",
        "[profile shop]\nregion=us-east-2\n[profile sso]\nsso_session=a\n\
         [profile admin]\nrole_arn=arn:admin\nsource_profile=shop\n\
         [profile ec2]\nrole_arn=a\ncredential_source=Ec2InstanceMetadata\n\
         [profile a]\nrole_arn=a\nsource_profile=b\n[profile b]\nrole_arn=b\nsource_profile=a\n",
    ),
];

/// Variables and files, by name and by path.
struct Machine(BTreeMap<String, String>);

impl Host for Machine {
    fn read(&self, path: &str) -> Result<String, String> {
        self.variable(path).ok_or_else(|| "no such file".to_owned())
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }
}

type Entries<'a> = &'a [&'a [(&'a str, &'a str)]];

fn iam(options: Options, entries: Entries<'_>) -> Iam {
    let entries = entries.iter().copied().flatten();
    let entries = entries.map(|&(name, value)| (name.to_owned(), value.to_owned()));
    Iam::on_host(options, Arc::new(Machine(entries.collect())))
}

fn profile(name: &str) -> Options {
    Options {
        profile: Some(name.to_owned()),
        ..Options::default()
    }
}

/// `KEY REGION` of a login, or its error.
async fn signer(iam: &Iam, broker: &str) -> String {
    match iam.message(broker).await {
        Ok(message) => {
            let message: Value = serde_json::from_slice(&message).unwrap();
            let scope: Vec<&str> = message["x-amz-credential"].as_str().unwrap().split('/').collect();
            format!("{} {}", scope[0], scope[2])
        }
        Err(error) => format!("{error} {error:?}"),
    }
}

#[tokio::test]
async fn credentials_and_regions_are_found_in_the_order_of_the_java_library() {
    let none = Options::default;
    let cases: [(Options, Entries<'_>, &str, &str); 11] = [
        (none(), &[&KEYS, &FILES], BROKER, "VARIABLE eu-west-1"),
        (none(), &[&FILES], BROKER, "DEFAULT eu-west-1"),
        (none(), &[&FILES, &[("AWS_PROFILE", "shop")]], BROKER, "SHOP eu-west-1"),
        (profile("shop"), &[&KEYS, &FILES], "kafka.internal", "SHOP us-east-2"),
        (
            none(),
            &[&KEYS, &[("AWS_REGION", "sa-east-1")]],
            "kafka.internal",
            "VARIABLE sa-east-1",
        ),
        (none(), &[&KEYS], "kafka.internal", "set AWS_REGION"),
        (none(), &[], BROKER, "no AWS credentials were found"),
        (profile("typo"), &[&KEYS, &FILES], BROKER, "profile typo is missing"),
        (profile("sso"), &[&FILES], BROKER, "uses sso_session"),
        (profile("a"), &[&FILES], BROKER, "a cycle"),
        (
            profile("admin"),
            &[&FILES, &[("AWS_ENDPOINT_URL", "file:///token")]],
            BROKER,
            "must be an https://",
        ),
    ];
    for (options, entries, broker, expected) in cases {
        let found = signer(&iam(options, entries), broker).await;
        assert!(found.contains(expected) && !found.contains("secret"), "{found}");
    }
}

#[tokio::test]
async fn both_forms_of_the_login_have_the_fields_that_msk_reads() {
    let iam = iam(Options::default(), &[&KEYS, &[("AWS_SESSION_TOKEN", "a+b/c=")]]);
    let message: BTreeMap<String, String> = serde_json::from_slice(&iam.message(BROKER).await.unwrap()).unwrap();
    let varying = ["x-amz-credential", "x-amz-date", "x-amz-signature"];
    assert!(varying.iter().all(|name| message.contains_key(*name)));
    let fixed = message.iter().filter(|(name, _)| !varying.contains(&name.as_str()));
    assert_eq!(
        fixed
            .map(|(name, value)| format!("{name}={value} "))
            .collect::<String>(),
        format!(
            "action=kafka-cluster:Connect host={BROKER} user-agent=klamm version=2020_10_22 \
             x-amz-algorithm=AWS4-HMAC-SHA256 x-amz-expires=900 x-amz-security-token=a+b/c= x-amz-signedheaders=host "
        )
    );
    let url = URL_SAFE_NO_PAD
        .decode(iam.token(BROKER).await.unwrap().reveal())
        .unwrap();
    let url = String::from_utf8(url).unwrap();
    assert!(url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&X-Amz-Algorithm="));
    assert!(url.contains("&X-Amz-Security-Token=a%2Bb%2Fc%3D&") && url.ends_with("&User-Agent=klamm"));
}

/// Answers one request while a login is made. Returns the login's signer and the request.
async fn served(listener: &TcpListener, iam: &Iam, status: u16, body: &str) -> (String, String) {
    tokio::join!(signer(iam, BROKER), serve(listener, status, body))
}

async fn serve(listener: &TcpListener, status: u16, body: &str) -> String {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = Vec::new();
    while !request.ends_with(if request.starts_with(b"POST") {
        b"a.web.token"
    } else {
        b"\r\n\r\n"
    }) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
    }
    let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(answer.as_bytes()).await.unwrap();
    String::from_utf8(request).unwrap()
}

#[tokio::test]
async fn temporary_credentials_are_kept_and_then_renewed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let sts = [("AWS_ENDPOINT_URL_STS", url.as_str())];
    let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "arn:pod")];
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pass"),
    ];
    let xml = "<Credentials><AccessKeyId>KEY</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\n\
               <SessionToken>t</SessionToken><Expiration>END</Expiration></Credentials>";
    let json = r#"{"AccessKeyId":"KEY","SecretAccessKey":"secret","Token":"t","Expiration":"END"}"#;
    for (iam, form, expected) in [
        (
            iam(profile("admin"), &[&FILES, &sts]),
            xml,
            "GET /?Action=AssumeRole&RoleArn=arn%3Aadmin&RoleSessionName=aws-msk-iam-auth&Version=2011-06-15\
             &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=SHOP%2F",
        ),
        (
            iam(Options::default(), &[&FILES, &sts, &web]),
            xml,
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn%3Apod",
        ),
        (iam(Options::default(), &[&container]), json, "authorization: pass\r\n"),
    ] {
        let answer = |key: &str, lifetime: Duration| {
            let end = DateTime::from_system_time(SystemTime::now() + lifetime).unwrap();
            form.replace("END", &end.to_string().replace('Z', ".123Z"))
                .replace("KEY", key)
        };
        let (refused, request) = served(&listener, &iam, 403, "<Error><Code>AccessDenied</Code></Error>").await;
        assert!(
            refused.contains("AccessDenied") && request.contains(expected),
            "{refused} {request}"
        );
        assert!(
            served(&listener, &iam, 200, "nonsense")
                .await
                .0
                .contains("is malformed")
        );
        let ending = answer("FIRST", RENEWAL_MARGIN);
        assert_eq!(served(&listener, &iam, 200, &ending).await.0, "FIRST eu-west-1");
        assert_eq!(served(&listener, &iam, 500, "").await.0, "FIRST eu-west-1");
        let lasting = answer("SECOND", 12 * RENEWAL_MARGIN);
        assert_eq!(served(&listener, &iam, 200, &lasting).await.0, "SECOND eu-west-1");
        assert_eq!(signer(&iam, BROKER).await, "SECOND eu-west-1");
    }
}

/// These plans are never followed, because they name AWS's own addresses.
#[test]
fn the_variables_of_ecs_eks_and_ec2_are_enough() {
    let web = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
        ("/token", "t"),
        ("AWS_ROLE_ARN", "a"),
    ];
    let cases: [(Entries<'_>, &str); 5] = [
        (
            &[&[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/id")]],
            "http://169.254.170.2/v2/id",
        ),
        (&[&[("AWS_EC2_METADATA_DISABLED", "false")]], "http://169.254.169.254/"),
        (&[&[("AWS_EC2_METADATA_DISABLED", "true")]], "NoCredentials"),
        (
            &[&web, &[("AWS_REGION", "eu-west-1")]],
            "https://sts.eu-west-1.amazonaws.com/",
        ),
        (&[&web, &[("AWS_REGION", "example.org/")]], "NoSts"),
    ];
    for (entries, expected) in cases {
        let iam = iam(Options::default(), entries);
        let plan = format!(
            "{:?}",
            Planner {
                options: &iam.options,
                host: &*iam.host
            }
            .plan()
        );
        assert!(plan.contains(expected), "{plan}");
    }
}

#[tokio::test]
async fn an_instance_role_is_read_with_a_session_token() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let iam = iam(Options::default(), &[&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url)]]);
    let keys = r#"{"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#;
    let service = async {
        assert!(
            serve(&listener, 200, "session")
                .await
                .starts_with("PUT /latest/api/token ")
        );
        serve(&listener, 200, "brokers\n").await;
        serve(&listener, 200, keys).await
    };
    let (signer, request) = tokio::join!(signer(&iam, BROKER), service);
    assert_eq!(signer, "ROLE eu-west-1");
    assert!(
        request.contains("/security-credentials/brokers ") && request.contains("token: session"),
        "{request}"
    );
}
