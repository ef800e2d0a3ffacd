//! A network whose servers are far away.

use std::pin::Pin;
use std::time::Duration;

use klamm_net::testing::FakeNetwork;
use klamm_net::{Cause, Connector, ServerAddress, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::time::sleep;

const BUFFER_BYTES: usize = 1 << 20;

/// Delays each request by the whole `round_trip`.
pub(crate) struct DistantNetwork {
    pub(crate) network: FakeNetwork,
    pub(crate) round_trip: Duration,
}

impl Connector for DistantNetwork {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            let stream = self.network.connect(server).await?;
            if self.round_trip.is_zero() {
                return Ok(stream);
            }

            let (near, far) = duplex(BUFFER_BYTES);
            tokio::spawn(relay(far, stream, self.round_trip));
            Ok(Box::new(near) as Box<dyn Transport>)
        })
    }
}

/// Forwards the data in both directions, until either side closes the connection.
async fn relay(client: DuplexStream, server: Box<dyn Transport>, delay: Duration) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);

    let requests = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
            sleep(delay).await;
            if to_server.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = requests => {}
        _ = copy(&mut from_server, &mut to_client) => {}
    }
}
