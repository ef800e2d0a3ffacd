//! Checks the configs in the metadata log, and those that they can override.

use std::collections::BTreeMap;

use klamm_config::Properties;
use klamm_controller::View;
use klamm_metadata::config_keys::{
    ConfigError, broker_key, config_key, validate_client_metrics, validate_group, validate_topic,
};
use klamm_metadata::{ConfigResource, ConfigResourceKind, Image};

use super::report::{CheckFinding, CheckKind, CheckReport};
use crate::settings::{DynamicConfigs, NodeSettings, Review, prefixed};

const PRINCIPAL_BUILDER: &str = "principal.builder.class";

pub(super) fn check(review: &Review, image: &Image, report: &mut CheckReport) {
    check_node(review, image, report);
    let Some(view) = View::new(image, &review.settings.controller) else {
        return;
    };
    for resource in image.configs().resources() {
        check_resource(view, &resource, report);
    }
}

/// Checks the controller's own dynamic configs, and the cluster defaults.
fn check_node(review: &Review, image: &Image, report: &mut CheckReport) {
    let Some(security) = &review.security else {
        report.unverified(
            "the controller's stored configs",
            "its listeners or their security settings are invalid",
        );
        return;
    };
    let mut dynamic = DynamicConfigs::new(&review.settings.node, security);
    for (_, reason) in dynamic.ignored(image.configs()) {
        report.change(CheckKind::StoredConfig, format!("stored config: {reason}"));
    }
    if dynamic.is_secured()
        && let Err(error) = dynamic.apply_at_startup(image.configs())
    {
        report.problem(CheckKind::StoredConfig, error);
    }
}

/// A node refuses a custom principal builder on a secured listener, but starts with one on a
/// PLAINTEXT listener. Kafka uses it there too, so a migration would change the principals.
pub(super) fn check_principal_builders(
    node: &NodeSettings,
    file: &Properties,
    image: Option<&Image>,
    report: &mut CheckReport,
) {
    let default = broker_key(PRINCIPAL_BUILDER).and_then(|key| key.default);
    let value = |key: &str| {
        let stored = image.and_then(|image| image.configs().node_value(node.id, key));
        stored.or_else(|| Some(&*file.get(key)?.value))
    };
    for listener in node
        .controller_listeners
        .iter()
        .filter(|it| it.is_plaintext())
    {
        let name = &listener.name;
        let own = prefixed(&name.to_lowercase(), PRINCIPAL_BUILDER);
        let class = value(&own).or_else(|| value(PRINCIPAL_BUILDER));
        let is_custom = |class: &&str| !class.is_empty() && Some(*class) != default;
        if let Some(class) = class.map(str::trim).filter(is_custom) {
            let detail = format!(
                "listener {name} has the {PRINCIPAL_BUILDER} {class:?}, which klamm cannot run: \
                 its peers would be User:ANONYMOUS, and forwarded principals must have Kafka's \
                 format; use the default builder on all nodes first"
            );
            report.problem(CheckKind::Plugin, detail);
        }
    }
}

/// A controller validates all configs of a resource whenever one of them changes.
fn check_resource(view: View<'_>, resource: &ConfigResource, report: &mut CheckReport) {
    let ConfigResource { kind, name } = resource;
    let noun = match *kind {
        ConfigResourceKind::TOPIC => "topic",
        ConfigResourceKind::GROUP => "group",
        ConfigResourceKind::CLIENT_METRICS => "client metrics subscription",
        _ => return,
    };
    let finding = |detail: String| CheckFinding {
        topic: (*kind == ConfigResourceKind::TOPIC).then(|| name.to_string()),
        ..CheckFinding::new(CheckKind::StoredConfig, format!("{noun} {name}: {detail}"))
    };
    let refusal = |error: ConfigError| {
        finding(format!(
            "klamm would refuse every change of its configs until this is corrected: {error}"
        ))
    };
    let mut valid = BTreeMap::new();
    for (key, value) in view.image().configs().values(resource) {
        match config_key(*kind, key).map(|key| key.parse(value)) {
            None => report.changes.push(finding(format!(
                "{key} is unknown to Apache Kafka 4.4; klamm keeps the stored value, but does not \
                 describe it and refuses to set it"
            ))),
            Some(Err(error)) => report.problems.push(refusal(error)),
            Some(Ok(_)) => drop(valid.insert(key, value)),
        }
    }
    let node = |key: &str| view.node_value(key);
    let consistent = match *kind {
        ConfigResourceKind::TOPIC => validate_topic(&valid, |key| valid.get(key).copied(), &node),
        ConfigResourceKind::GROUP => validate_group(&valid, &node),
        _ => validate_client_metrics(name, &valid),
    };
    report.problems.extend(consistent.err().map(refusal));
}
