//! Sends the replica manager's requests to the active controller.

use std::fmt;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::channel::ToController;
use super::{ControllerChannel, Controllers};
use crate::broker::replicas::ControllerRequest;

/// The timeout for a request to the controller, including retries. After a timeout, the replica
/// manager submits the request again.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to the active controller, on one connection per API.
pub(crate) async fn send_all(
    mut controller_requests: mpsc::Receiver<ControllerRequest>,
    controllers: Controllers,
) {
    let [alter_partition, producer_ids, directories] = [(); 3].map(|()| controllers.channel());
    while let Some(controller_request) = controller_requests.recv().await {
        match controller_request {
            ControllerRequest::AlterPartition(request, to) => {
                spawn_request(&alter_partition, request, to)
            }
            ControllerRequest::AllocateProducerIds(request, to) => {
                spawn_request(&producer_ids, request, to)
            }
            ControllerRequest::AssignReplicasToDirs(request, to) => {
                spawn_request(&directories, request, to)
            }
        }
    }
}

fn spawn_request<R: ToController + fmt::Debug>(
    channel: &ControllerChannel,
    request: R,
    to: oneshot::Sender<R::Response>,
) {
    let channel = channel.clone();
    tokio::spawn(async move {
        match channel.send(&request, Instant::now() + TIMEOUT).await {
            // The caller may have stopped waiting.
            Ok(response) => drop(to.send(response)),
            Err(error) => tracing::warn!(api = %R::KEY, %error, "request to the controller failed"),
        }
    });
}
