//! The warning about cluster features that a broker accepts but does not implement.

use klamm_metadata::Feature;
use tokio::sync::watch;

use super::Published;

/// Warns once, as soon as the cluster enables share groups or streams groups.
pub(crate) async fn warn_about_unimplemented(mut published: watch::Receiver<Published>) {
    let is_enabled = |published: &Published| {
        let features = published.image.features();
        features.level(Feature::SHARE_VERSION) > 0 || features.level(Feature::STREAMS_VERSION) > 0
    };
    if published.wait_for(is_enabled).await.is_ok() {
        tracing::warn!(
            "share.version or streams.version is enabled, but this broker does not serve share \
             groups or streams groups; their stored records are preserved"
        );
    }
}
