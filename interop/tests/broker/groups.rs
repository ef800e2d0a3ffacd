//! Kafka's quickstart and `kafka-consumer-groups`.

use crate::java::{self, CONSOLE_CONSUMER};
use crate::{Context, records};

const GROUPS_TOOL: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";

impl Context {
    /// Creates a topic with default settings, and writes ten records with the console producer.
    fn fill(&mut self, topic: &str) {
        self.create(topic, &[]);
        java::produce(&self.up.bootstrap, topic, "none", 0..10, true);
    }

    /// Checks that the console consumer prints these records.
    fn assert_consumes(&mut self, args: &str, expected: std::ops::Range<usize>) {
        let count = expected.len();
        let args = format!("{args} --from-beginning --max-messages {count} --timeout-ms 120000");
        let output = self.tool(CONSOLE_CONSUMER, &Vec::from_iter(args.split(' ')));
        let values = output.lines().filter(|line| line.starts_with("record-"));
        assert!(values.eq(expected.map(records::value)), "{args}: {output}");
    }

    /// Runs `kafka-consumer-groups` until it prints `expected`, ignoring column widths.
    fn groups_tool(&mut self, args: &str, expected: &str) {
        self.tool_until(GROUPS_TOOL, &Vec::from_iter(args.split(' ')), |output| {
            Vec::from_iter(output.split_whitespace())
                .join(" ")
                .contains(expected)
        });
    }
}

pub(crate) fn quickstart(context: &mut Context) {
    context.fill("quickstart-events");
    context.assert_consumes("--topic quickstart-events", 0..10);
}

/// Lists, describes, resets and deletes a group of each type.
pub(crate) fn consumer_groups_tool(context: &mut Context) {
    context.fill("events");
    for (protocol, group_type) in [("classic", "Classic"), ("consumer", "Consumer")] {
        let group = format!("--group {protocol}-app");
        let topic = format!("{group} --topic events");
        let consumer = format!("{topic} --command-property group.protocol={protocol}");
        context.assert_consumes(&consumer, 0..4);
        context.groups_tool(
            &format!("--list --type {protocol} --state empty"),
            &format!("{protocol}-app {group_type} Empty"),
        );
        context.groups_tool(&format!("--describe {group}"), "events 0 4 10 6");
        context.groups_tool(
            &format!("--reset-offsets {topic} --to-offset 7 --execute"),
            "events 0 7",
        );
        context.assert_consumes(&consumer, 7..10);
        context.groups_tool(&format!("--delete-offsets {topic}"), "events 0 Successful");
        context.assert_consumes(&consumer, 0..2);
        context.groups_tool(&format!("--delete {group}"), "was successful");
        context.assert_consumes(&consumer, 0..1);
    }
}
