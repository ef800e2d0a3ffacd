//! Raw requests that return errors instead of panicking.

use klamm_harness::{Nodes, full_metadata_request};
use klamm_protocol::messages::metadata::MetadataResponse;
use klamm_protocol::{ErrorCode, Request};
use klamm_testkit::{Client, Poll};

use crate::Result;

pub(crate) async fn connect(address: &str) -> Result<Client> {
    Ok(Client::try_connect(&address.parse()?).await?)
}

/// Repeats a request until `accept` holds for its response, and returns that response.
pub(crate) async fn call_until<R: Request>(
    client: &Client,
    request: &R,
    poll: Poll,
    what: &str,
    accept: impl Fn(&R::Response) -> bool,
) -> Result<R::Response> {
    let check = async || {
        let result = client.try_call(request).await;
        result.as_ref().map_or(true, &accept).then_some(result)
    };
    Ok(poll.until(what, check).await??)
}

pub(crate) async fn metadata(broker: &Client) -> Result<MetadataResponse> {
    Ok(broker.try_call(&full_metadata_request()).await?)
}

/// Waits until all brokers listen, and their metadata satisfies a condition.
pub(crate) async fn wait_for_metadata(
    nodes: &Nodes,
    poll: Poll,
    what: &str,
    condition: impl Fn(&MetadataResponse) -> bool,
) -> Result<()> {
    for id in nodes.broker_ids() {
        let read = async || metadata(&connect(&nodes.broker(id)).await?).await;
        let check = async || match read().await {
            Ok(metadata) => condition(&metadata).then_some(Ok(())),
            Err(_) => nodes.unexpected_exit().map(Err),
        };
        poll.until(what, check).await??;
    }
    Ok(())
}

/// Converts an error code to an error about `what`.
pub(crate) fn check(what: &str, code: i16, text: Option<&str>) -> Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("{what}: {code:?} {}", text.unwrap_or_default()).into()),
    }
}
