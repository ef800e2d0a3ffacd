//! Warnings about stored configs that this broker does not apply.

use klamm_metadata::{ConfigResource, ConfigResourceKind, Configs};
use klamm_protocol::BrokerId;

use crate::broker::MetadataDelta;
use crate::settings::effects::ignored_reason;

/// Warns about dynamic configs that this broker ignores. Only values that differ between `before`
/// and `after` are reported. Each config therefore causes one warning at startup and one per
/// change.
pub(super) fn report(broker: BrokerId, before: &Configs, after: &Configs, delta: &MetadataDelta) {
    let topics: Vec<&str> = match delta {
        MetadataDelta::All => after.names(ConfigResourceKind::TOPIC).collect(),
        MetadataDelta::Some(changes) => changes.topic_configs.iter().map(|name| &**name).collect(),
    };
    let may_change_groups = !matches!(delta, MetadataDelta::Some(changes) if !changes.others);
    let groups = after
        .names(ConfigResourceKind::GROUP)
        .take_while(|_| may_change_groups);
    let nodes = [ConfigResource::all_nodes(), ConfigResource::node(broker)];
    for resource in nodes
        .into_iter()
        .chain(topics.into_iter().map(ConfigResource::topic))
        .chain(groups.map(|id| ConfigResource::new(ConfigResourceKind::GROUP, id)))
    {
        let scope = match (resource.kind, &*resource.name) {
            (ConfigResourceKind::TOPIC, name) => format!("topic {name}"),
            (ConfigResourceKind::GROUP, id) => format!("group {id}"),
            (_, "") => "cluster default".to_owned(),
            (_, id) => format!("broker {id}"),
        };
        for (key, value) in after.values(&resource) {
            if before.value(&resource, key) != Some(value)
                && let Some(reason) = ignored_reason(&resource, key, value)
            {
                tracing::warn!(scope, key, reason, "dynamic config has no effect");
            }
        }
    }
}
