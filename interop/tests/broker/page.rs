//! The documentation page that lists the tested clients.

use std::fmt::Write as _;

use crate::Context;
use crate::clients::{CLIENTS, Capability};

const PAGE: &str = include_str!("../../../docs/nodes/tested-clients.md");

/// The page's table matches exactly what the suite tests.
pub(crate) fn lists_the_tested_clients(_: &mut Context) {
    let table = table();
    assert!(
        PAGE.contains(&table),
        "docs/nodes/tested-clients.md lacks this table:\n{table}"
    );
}

fn table() -> String {
    let mut table = String::from(
        "| client | version | topics | produce | consume | list offsets | elect leaders |\n\
         | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    for client in CLIENTS {
        let yes = |supports| {
            if client.supports(supports) {
                "yes"
            } else {
                "no"
            }
        };
        writeln!(
            table,
            "| {} | {} | {} | {} | {} | {} | {} |",
            client.name,
            (client.version)(),
            yes(Capability::Topics),
            client.codecs.join(", "),
            if client.supports(Capability::Assign) {
                "yes"
            } else {
                "in groups only"
            },
            yes(Capability::Offsets),
            yes(Capability::Elect),
        )
        .expect("writing to a String cannot fail");
    }
    table
}
