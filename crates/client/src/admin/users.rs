//! Users who log in with a password, as Kafka stores them for SCRAM.

use klamm_security::Secret;
use klamm_security::sasl::scram::{self, HashFunction, SALT_BYTES};
use klamm_types::ErrorCode;
use klamm_wire::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use klamm_wire::describe_user_scram_credentials_request::UserName;
use klamm_wire::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

use super::{Admin, AdminError, Kind, accept, decode, refused};
use crate::runtime;

/// How often a new password is hashed. Kafka allows 4096 to 16384.
const ITERATIONS: i32 = scram::ITERATIONS.cast_signed();

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserDescription {
    pub name: String,
    /// The ways in which the password is stored, which are those in which the user can log in.
    pub credentials: Vec<CredentialDescription>,
}

/// How a password is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CredentialDescription {
    /// `None` if this client does not know the mechanism.
    pub hash: Option<HashFunction>,
    /// How often the password is hashed.
    pub iterations: i32,
}

fn code(hash: HashFunction) -> i8 {
    match hash {
        HashFunction::Sha256 => 1,
        HashFunction::Sha512 => 2,
    }
}

const HASHES: [HashFunction; 2] = [HashFunction::Sha256, HashFunction::Sha512];

impl Admin {
    /// All users who have a password, by name. Passwords are never shown.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// for user in client.admin().describe_users().await? {
    ///     println!("{} can log in in {} ways", user.name, user.credentials.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached, refuses it (`CLUSTER_AUTHORIZATION_FAILED`), or has no users yet
    /// (`UNSUPPORTED_VERSION`).
    pub async fn describe_users(&self) -> Result<Vec<UserDescription>, AdminError> {
        let mut users = self.find_users(None).await?;
        users.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(users)
    }

    /// Whether there is a user of this name with a password.
    ///
    /// # Errors
    /// As for [`Admin::describe_users`].
    pub async fn has_user(&self, name: &str) -> Result<bool, AdminError> {
        match self.find_users(Some(name)).await {
            Ok(users) => Ok(!users.is_empty()),
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn find_users(&self, name: Option<&str>) -> Result<Vec<UserDescription>, AdminError> {
        let request = DescribeUserScramCredentialsRequest {
            // An empty list means all users. So does null, but Kafka never responds if it must refuse a null list.
            users: Some(name.map(|name| UserName { name }).into_iter().collect()),
        };
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = decode::<DescribeUserScramCredentialsRequest<'_>>(&reply)?;
        let what = "describing users";
        accept(what, response.error_code, response.error_message)?;
        let mut users = Vec::with_capacity(response.results.len());
        for found in &response.results {
            accept(
                &format!("{what}: {}", found.user),
                found.error_code,
                found.error_message,
            )?;
            let credentials = found.credential_infos.iter().map(|stored| CredentialDescription {
                hash: HASHES.into_iter().find(|&hash| code(hash) == stored.mechanism),
                iterations: stored.iterations,
            });
            users.push(UserDescription {
                name: found.user.to_owned(),
                credentials: credentials.collect(),
            });
        }
        Ok(users)
    }

    /// Creates a user, or changes the user's password. The user can then log in with SCRAM-SHA-256 and SCRAM-SHA-512, and
    /// with Klamm also with PLAIN. Connections that are open stay open.
    ///
    /// The password itself is not sent, but what is sent is enough to log in, so use TLS.
    ///
    /// ```
    /// use klamm_client::{Client, Secret};
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// let cluster = klamm_testkit::Cluster::start().await?;
    /// let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    /// admin.set_password("alice", &Secret::new("a long password")).await?;
    /// assert!(admin.has_user("alice").await?);
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached, or refuses it (`CLUSTER_AUTHORIZATION_FAILED`, `UNACCEPTABLE_CREDENTIAL`). The new
    /// password may then count for one mechanism only, so call this again.
    pub async fn set_password(&self, user: &str, password: &Secret) -> Result<(), AdminError> {
        // A request may change a user only once.
        for hash in HASHES {
            self.set_credential(user, hash, password, ITERATIONS).await?;
        }
        Ok(())
    }

    /// Sets a user's password for one SCRAM mechanism, and creates the user if necessary.
    ///
    /// # Errors
    /// `iterations` is outside 4096 to 16384 (`UNACCEPTABLE_CREDENTIAL`), or the cluster is unreachable or refuses.
    pub async fn set_credential(
        &self,
        user: &str,
        hash: HashFunction,
        password: &Secret,
        iterations: i32,
    ) -> Result<(), AdminError> {
        let what = format!("setting the password of {user}");
        let (min, max) = (scram::ITERATIONS_MIN.cast_signed(), scram::ITERATIONS_MAX.cast_signed());
        if !(min..=max).contains(&iterations) {
            let reason = format!("iterations must be between {min} and {max}");
            return Err(refused(&what, ErrorCode::UnacceptableCredential, Some(&reason)));
        }
        let (password, salt) = (password.clone(), rand::random::<[u8; SALT_BYTES]>());
        // Hashing is slow by design. The task is cancelled only when the runtime shuts down.
        let salted = runtime::spawn_blocking(move || hash.salted_password(&password, &salt, iterations.unsigned_abs()));
        let salted = salted
            .await
            .map_err(|_| refused(&what, ErrorCode::OperationNotAttempted, None))?;
        let upsertion = ScramCredentialUpsertion {
            name: user,
            mechanism: code(hash),
            iterations,
            salt: salt.to_vec().into(),
            salted_password: salted.into(),
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: Vec::new(),
            upsertions: vec![upsertion],
        };
        self.alter_user(&what, &request).await
    }

    /// Deletes a user. Connections that are open stay open, and the user's ACLs stay, too.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// client.admin().delete_user("alice").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// There is no such user (`RESOURCE_NOT_FOUND`), or the cluster can't be reached or refuses it.
    pub async fn delete_user(&self, user: &str) -> Result<(), AdminError> {
        let found = self.find_users(Some(user)).await?;
        let stored = found.iter().flat_map(|user| &user.credentials);
        for hash in stored.filter_map(|credential| credential.hash) {
            self.delete_credential(user, hash).await?;
        }
        Ok(())
    }

    /// Deletes a user's password for one SCRAM mechanism.
    ///
    /// # Errors
    /// The user has no such password (`RESOURCE_NOT_FOUND`), or the cluster is unreachable or refuses.
    pub async fn delete_credential(&self, user: &str, hash: HashFunction) -> Result<(), AdminError> {
        let deletion = ScramCredentialDeletion {
            name: user,
            mechanism: code(hash),
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: vec![deletion],
            upsertions: Vec::new(),
        };
        self.alter_user(&format!("deleting {user}"), &request).await
    }

    async fn alter_user(&self, what: &str, request: &AlterUserScramCredentialsRequest<'_>) -> Result<(), AdminError> {
        let reply = self.call_any(Kind::Change, request).await?;
        let response = decode::<AlterUserScramCredentialsRequest<'_>>(&reply)?;
        let mut results = response.results.iter();
        results.try_for_each(|result| accept(what, result.error_code, result.error_message))
    }
}
