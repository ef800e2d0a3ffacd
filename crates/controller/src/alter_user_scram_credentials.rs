//! The AlterUserScramCredentials handler.
//!
//! An empty salted password gets UNACCEPTABLE_CREDENTIAL, where Apache Kafka returns
//! UNKNOWN_SERVER_ERROR.

use std::collections::BTreeMap;

use klamm_metadata::{Record, ScramMechanism};
use klamm_protocol::ErrorCode;
use klamm_protocol::data::metadata::{RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use klamm_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};

use crate::assignment::check_size;
use crate::refusal::Refusal;
use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// Handles AlterUserScramCredentials (KIP-554). Users are processed independently; a user that
/// appears more than once is rejected.
pub fn alter_user_scram_credentials(
    view: &View<'_>,
    request: &AlterUserScramCredentialsRequest,
) -> Decision<AlterUserScramCredentialsResponse> {
    let mut decided: Vec<&str> = Vec::new();
    let mut by_user: BTreeMap<&str, Result<Record, Refusal>> = BTreeMap::new();
    let deletions = request.deletions.iter();
    let deletions = deletions.map(|requested| (&*requested.name, deletion(view, requested)));
    let upsertions = request.upsertions.iter();
    let upsertions = upsertions.map(|requested| (&*requested.name, upsertion(view, requested)));
    for (user, change) in deletions.chain(upsertions) {
        match by_user.get_mut(user) {
            // Keep the user's first error.
            Some(Err(_)) => {}
            Some(known) => {
                let text = "A user credential cannot be altered twice in the same request";
                *known = Err(Refusal::new(ErrorCode::DUPLICATE_RESOURCE, text));
            }
            None => {
                by_user.insert(user, change);
                decided.push(user);
            }
        }
    }
    let mut decision = Decision::answer(AlterUserScramCredentialsResponse::default());
    for user in decided {
        let Some(change) = by_user.remove(user) else {
            continue;
        };
        let change = change.and_then(|record| {
            check_size(view, decision.records.len(), 1)?;
            Ok(record)
        });
        let refusal = change.as_ref().err();
        decision
            .response
            .results
            .push(AlterUserScramCredentialsResult {
                user: user.into(),
                error_code: refusal.map_or(0, |refusal| refusal.code.0),
                error_message: refusal.map(|refusal| (&*refusal.text).into()),
                ..Default::default()
            });
        decision.records.extend(change.ok());
    }
    decision.atomic = true;
    decision
}

fn deletion(view: &View<'_>, requested: &ScramCredentialDeletion) -> Result<Record, Refusal> {
    let mechanism = check(view, &requested.name, requested.mechanism)?;
    if view
        .image()
        .scram_credentials()
        .of(mechanism, &requested.name)
        .is_none()
    {
        let text = "Attempt to delete a user credential that does not exist";
        return Err(Refusal::new(ErrorCode::RESOURCE_NOT_FOUND, text));
    }
    let record = RemoveUserScramCredentialRecord {
        name: requested.name.clone(),
        mechanism: requested.mechanism,
        ..Default::default()
    };
    Ok(record.into())
}

fn upsertion(view: &View<'_>, requested: &ScramCredentialUpsertion) -> Result<Record, Refusal> {
    let mechanism = check(view, &requested.name, requested.mechanism)?;
    let refuse = |text: &str| Err(Refusal::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, text));
    if requested.iterations < ScramMechanism::MIN_ITERATIONS {
        return refuse("Too few iterations");
    }
    if requested.iterations > ScramMechanism::MAX_ITERATIONS {
        return refuse("Too many iterations");
    }
    if requested.salted_password.is_empty() {
        return refuse("The salted password must not be empty");
    }
    let (stored_key, server_key) = mechanism.keys(&requested.salted_password);
    let record = UserScramCredentialRecord {
        name: requested.name.clone(),
        mechanism: requested.mechanism,
        salt: requested.salt.clone(),
        stored_key,
        server_key,
        iterations: requested.iterations,
        ..Default::default()
    };
    Ok(record.into())
}

fn check(view: &View<'_>, user: &str, mechanism: i8) -> Result<ScramMechanism, Refusal> {
    if !view.metadata_version().allows_scram() {
        let text = "The current metadata.version does not support SCRAM";
        return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, text));
    }
    if user.is_empty() {
        let text = "Username must not be empty";
        return Err(Refusal::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, text));
    }
    ScramMechanism::from_wire(mechanism).ok_or_else(|| {
        let text = "Unknown SCRAM mechanism";
        Refusal::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, text)
    })
}
