//! Users with passwords, and ACLs.

use axum::extract::Path;
use axum::routing::{delete, get};
use axum::{Extension, Json, Router};
use klamm_client::admin::{
    AccessRule, AccessRuleFilter, Operation, PatternType, Permission, ResourceType, UserDescription,
};
use klamm_client::{Client, ErrorCode, HashFunction, Secret};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Shared;
use crate::input::Posted;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/users", get(users).post(set_password))
        .route("/api/users/{user}", delete(delete_user))
        .route("/api/rules", get(rules).post(create_rule).delete(delete_rule))
}

async fn users(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let found = match client.admin().describe_users().await {
        Ok(users) => users,
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Vec::new(),
        Err(error) => return Err(needs("Describe")(error)),
    };
    let user = |user: &UserDescription| {
        let mechanisms = user.credentials.iter().filter_map(|stored| match stored.hash? {
            HashFunction::Sha256 => Some("SCRAM-SHA-256"),
            HashFunction::Sha512 => Some("SCRAM-SHA-512"),
        });
        json!({"name": user.name, "mechanisms": mechanisms.collect::<Vec<_>>()})
    };
    Ok(Json(json!({"users": found.iter().map(user).collect::<Vec<_>>()})))
}

#[derive(Deserialize)]
struct NewUser {
    name: String,
    password: String,
}

async fn set_password(
    Extension(client): Extension<Client>,
    Posted(user): Posted<NewUser>,
) -> Result<Json<Value>, Refusal> {
    if user.name.is_empty() || user.password.is_empty() {
        return Err(Refusal::bad("A user needs a name and a password"));
    }
    client
        .admin()
        .set_password(&user.name, &Secret::new(user.password))
        .await
        .map_err(needs("Alter"))?;
    Ok(Json(json!({})))
}

async fn delete_user(Extension(client): Extension<Client>, Path(user): Path<String>) -> Result<Json<Value>, Refusal> {
    client.admin().delete_user(&user).await.map_err(needs("Alter"))?;
    Ok(Json(json!({})))
}

/// An ACL in Kafka's words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    principal: String,
    #[serde(default = "everywhere")]
    host: String,
    operation: String,
    permission: String,
    resource_type: String,
    resource: String,
    #[serde(default = "literal")]
    pattern_type: String,
}

fn everywhere() -> String {
    "*".to_owned()
}

fn literal() -> String {
    PatternType::Literal.to_string()
}

impl Rule {
    fn of(rule: &AccessRule) -> Rule {
        Rule {
            principal: rule.principal.clone(),
            host: rule.host.clone(),
            operation: rule.operation.to_string(),
            permission: rule.permission.to_string(),
            resource_type: rule.resource_type.to_string(),
            resource: rule.resource_name.clone(),
            pattern_type: rule.pattern_type.to_string(),
        }
    }

    fn read(self) -> Result<AccessRule, Refusal> {
        Ok(AccessRule {
            resource_type: word(ResourceType::ALL, "resourceType", &self.resource_type)?,
            pattern_type: word(
                &[PatternType::Literal, PatternType::Prefixed],
                "patternType",
                &self.pattern_type,
            )?,
            operation: word(Operation::ALL, "operation", &self.operation)?,
            permission: word(Permission::ALL, "permission", &self.permission)?,
            resource_name: self.resource,
            principal: self.principal,
            host: self.host,
        })
    }
}

/// One of Kafka's words, whatever its capital letters.
fn word<W: Copy + ToString>(words: &[W], what: &str, text: &str) -> Result<W, Refusal> {
    let found = words.iter().find(|word| word.to_string().eq_ignore_ascii_case(text));
    found.copied().ok_or_else(|| {
        let words: Vec<String> = words.iter().map(W::to_string).collect();
        Refusal::bad(format!(
            "{text:?} is not a valid {what}; expected one of {}",
            words.join(", ")
        ))
    })
}

async fn rules(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let found = client
        .admin()
        .describe_access_rules(&AccessRuleFilter::default())
        .await
        .map_err(needs("Describe"))?;
    Ok(Json(json!({"rules": found.iter().map(Rule::of).collect::<Vec<_>>()})))
}

async fn create_rule(Extension(client): Extension<Client>, Posted(rule): Posted<Rule>) -> Result<Json<Value>, Refusal> {
    client
        .admin()
        .create_access_rules(&[rule.read()?])
        .await
        .map_err(needs("Alter"))?;
    Ok(Json(json!({})))
}

async fn delete_rule(Extension(client): Extension<Client>, Posted(rule): Posted<Rule>) -> Result<Json<Value>, Refusal> {
    let rule = rule.read()?;
    let exactly = AccessRuleFilter {
        resource_type: Some(rule.resource_type),
        resource_name: Some(rule.resource_name),
        pattern_type: rule.pattern_type,
        principal: Some(rule.principal),
        host: Some(rule.host),
        operation: Some(rule.operation),
        permission: Some(rule.permission),
    };
    if client
        .admin()
        .delete_access_rules(&[exactly])
        .await
        .map_err(needs("Alter"))?
        .is_empty()
    {
        Err(Refusal::not_found("There is no such ACL"))
    } else {
        Ok(Json(json!({})))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_written_in_the_words_of_kafka() {
        let text = r#"{"principal": "User:alice", "operation": "read", "permission": "ALLOW",
            "resourceType": "Topic", "resource": "orders"}"#;
        let rule: Rule = serde_json::from_str(text).unwrap();
        let read = rule.clone().read().unwrap();
        assert_eq!(
            read,
            AccessRule::allow("User:alice", Operation::Read, ResourceType::Topic, "orders")
        );
        assert_eq!(Rule::of(&read).pattern_type, "Literal");
        let wrong = Rule {
            operation: "Look".to_owned(),
            ..rule
        };
        assert!(
            wrong
                .read()
                .unwrap_err()
                .message
                .starts_with("\"Look\" is not a valid operation; expected one of All, Read")
        );
    }
}
