//! DescribeUserScramCredentials and AlterUserScramCredentials: what is told of passwords, and what leaves the broker.

use bytes::Bytes;
use klamm_metadata::feature::SECURITY_LEVEL;
use klamm_metadata_records::Message;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{RemoveUserScramCredential, UserScramCredential};
use klamm_metadata_records::requests::{self, controller_reply as reply, controller_request as request};
use klamm_security::Secret;
use klamm_security::sasl::scram::{Credential, HashFunction};
use klamm_types::ErrorCode;
use klamm_wire::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use klamm_wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use klamm_wire::describe_user_scram_credentials_request::UserName;
use klamm_wire::describe_user_scram_credentials_response::{CredentialInfo, DescribeUserScramCredentialsResult};
use klamm_wire::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::World;

fn world() -> World {
    let mut world = World::three();
    world.level(SECURITY_LEVEL);
    for (name, mechanism) in [("bob", 1), ("alice", 2), ("alice", 1)] {
        world.apply(Record::UserScramCredential(UserScramCredential {
            name: name.to_owned(),
            mechanism,
            iterations: 4096,
            ..Default::default()
        }));
    }
    world
}

#[tokio::test]
async fn users_are_told_without_their_keys() {
    let front = Front::start(Fake::new(world())).await;
    let stored = |mechanism| CredentialInfo {
        mechanism,
        iterations: 4096,
    };
    let user = |user, credential_infos| DescribeUserScramCredentialsResult {
        user,
        credential_infos,
        ..Default::default()
    };
    let alice = user("alice", vec![stored(1), stored(2)]);
    let all = [alice.clone(), user("bob", vec![stored(1)])];
    for users in [None, Some(vec![])] {
        let answer = front.call(&DescribeUserScramCredentialsRequest { users }, 0).await;
        let answer = answer.read::<DescribeUserScramCredentialsRequest<'_>>();
        assert_eq!((answer.error_code, &answer.results[..]), (0, &all[..]));
    }
    let names = ["twice", "alice", "missing", "twice"].map(|name| UserName { name });
    let users = Some(names.to_vec());
    let answer = front.call(&DescribeUserScramCredentialsRequest { users }, 0).await;
    let results = answer.read::<DescribeUserScramCredentialsRequest<'_>>().results;
    let codes: Vec<_> = results.iter().map(|result| (result.user, result.error_code)).collect();
    assert_eq!(codes, [("alice", 0), ("missing", 91), ("twice", 92)]);
    assert_eq!(results[0], alice);
}

#[tokio::test]
async fn the_salted_password_stays_here() {
    let result = |user: &str, error_code| requests::AlterUserScramCredentialsResult {
        user: user.to_owned(),
        error_code,
        error_message: String::new(),
    };
    let decided = requests::AlterUserScramCredentialsReply {
        results: vec![result("alice", 0), result("bob", 91)],
    };
    let fake = Fake::new(world());
    fake.with(|state| {
        state
            .replies
            .push_back(Ok(reply::Reply::AlterUserScramCredentials(decided)))
    });
    let front = Front::start(fake).await;

    let (hash, password) = (HashFunction::Sha256, Secret::new("pencil"));
    let salted = Bytes::from(hash.salted_password(&password, b"salt", 4096));
    let upsertion = |mechanism| ScramCredentialUpsertion {
        name: "alice",
        mechanism,
        iterations: 4096,
        salt: Bytes::from_static(b"salt"),
        salted_password: salted.clone(),
    };
    let asked = AlterUserScramCredentialsRequest {
        deletions: vec![ScramCredentialDeletion {
            name: "bob",
            mechanism: 2,
        }],
        upsertions: vec![upsertion(1), upsertion(2), upsertion(9)],
    };
    let answer = front.call(&asked, 0).await;
    let told = |user, error_code| AlterUserScramCredentialsResult {
        user,
        error_code,
        error_message: None,
    };
    let results = answer.read::<AlterUserScramCredentialsRequest<'_>>().results;
    assert_eq!(results, [told("alice", 0), told("bob", 91)]);

    let derived = Credential::from_password(hash, &password, b"salt".to_vec(), 4096);
    let good = UserScramCredential {
        name: "alice".to_owned(),
        mechanism: 1,
        salt: Bytes::from_static(b"salt"),
        stored_key: derived.stored_key.into(),
        server_key: derived.server_key.into(),
        iterations: 4096,
    };
    // Without keys, so that the controller refuses them: the length is wrong, or the mechanism is unknown.
    let refused = |mechanism| UserScramCredential {
        mechanism,
        stored_key: Default::default(),
        server_key: Default::default(),
        ..good.clone()
    };
    let expected = requests::AlterUserScramCredentialsRequest {
        deletions: vec![RemoveUserScramCredential {
            name: "bob".to_owned(),
            mechanism: 2,
        }],
        upsertions: vec![good.clone(), refused(2), refused(9)],
        again: false,
    };
    let submitted = front.submitted().0;
    assert_eq!(submitted, request::Request::AlterUserScramCredentials(expected));
    let submitted = requests::ControllerRequest {
        request: Some(submitted),
    };
    let bytes = submitted.encode_to_vec();
    assert!(!bytes.windows(salted.len()).any(|part| part == salted));
}

#[tokio::test]
async fn an_error_is_told_for_each_user() {
    let mut older = World::three();
    older.level(SECURITY_LEVEL - 1);
    let front = Front::start(Fake::new(older)).await;
    let deletion = |name| ScramCredentialDeletion { name, mechanism: 1 };
    let asked = AlterUserScramCredentialsRequest {
        deletions: vec![deletion("b"), deletion("a"), deletion("b")],
        upsertions: vec![],
    };
    let answer = front.call(&asked, 0).await;
    let results = answer.read::<AlterUserScramCredentialsRequest<'_>>().results;
    let code = ErrorCode::UnsupportedVersion.code();
    let told: Vec<_> = results.iter().map(|result| (result.user, result.error_code)).collect();
    assert_eq!(told, [("a", code), ("b", code)]);
}
