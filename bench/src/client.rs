//! Raw requests that return errors instead of panicking.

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

/// Converts an error code to an error about `what`.
pub(crate) fn check(what: &str, code: i16, text: Option<&str>) -> Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("{what}: {code:?} {}", text.unwrap_or_default()).into()),
    }
}
