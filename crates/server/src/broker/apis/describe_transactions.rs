//! DescribeTransactions and ListTransactions.

use std::collections::HashSet;
use std::sync::Arc;

use klamm_metadata::Operation::Describe;
use klamm_metadata::ResourceType::{Topic, TransactionalId};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use klamm_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse,
};
use klamm_transaction::{Operation, Reply, Request, is_state_name};
use regex_lite::Regex;

use super::call::{Call, Handler, Outcome};

impl Handler for DescribeTransactionsRequest {
    async fn handle(mut self, call: Call) -> Outcome<Self> {
        let access = call.access();
        let mut response = DescribeTransactionsResponse::default();
        // Repeating an id must not multiply the size of the response.
        let mut seen = HashSet::new();
        self.transactional_ids.retain(|id| seen.insert(id.clone()));
        for id in self.transactional_ids {
            let result = match access.allows(Describe, TransactionalId, &id) {
                true => {
                    call.broker
                        .transactions
                        .execute(&id, Operation::Describe)
                        .await
                }
                false => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
            };
            let mut state = match result {
                Ok(Reply::Description(state)) => state,
                other => TransactionState {
                    transactional_id: id,
                    error_code: other.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR).0,
                    ..Default::default()
                },
            };
            state
                .topics
                .retain(|it| access.allows_quietly(Describe, Topic, &it.topic));
            response.transaction_states.push(state);
        }
        Ok(response)
    }
}

impl Handler for ListTransactionsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let failed = |error: ErrorCode| ListTransactionsResponse {
            error_code: error.0,
            ..Default::default()
        };
        Ok(list(Arc::new(self), &call).await.unwrap_or_else(failed))
    }
}

async fn list(
    request: Arc<ListTransactionsRequest>,
    call: &Call,
) -> Result<ListTransactionsResponse, ErrorCode> {
    let pattern = request.transactional_id_pattern.as_deref();
    let pattern = pattern
        .filter(|it| !it.is_empty())
        .map(whole_match)
        .transpose()?;
    let mut transaction_states = Vec::new();
    let host = &call.broker.transactions.host;
    for result in host.call_all(|| Request::List(Arc::clone(&request))).await {
        match result.flatten() {
            Ok(Reply::Listing(states)) => transaction_states.extend(states),
            // The partition is loading or moving. Clients retry only this error.
            _ => return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        }
    }
    let access = call.access();
    transaction_states.retain(|state| {
        let id = &state.transactional_id;
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            && access.allows_quietly(Describe, TransactionalId, id)
    });
    let unknown = request.state_filters.iter().filter(|it| !is_state_name(it));
    Ok(ListTransactionsResponse {
        unknown_state_filters: unknown.cloned().collect(),
        transaction_states,
        ..Default::default()
    })
}

/// Compiles a pattern that must match a whole transactional id.
fn whole_match(pattern: &str) -> Result<Regex, ErrorCode> {
    // The enclosing group would make some invalid patterns valid, such as `a)(b`.
    Regex::new(pattern)
        .and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
        .map_err(|_| ErrorCode::INVALID_REGULAR_EXPRESSION)
}
