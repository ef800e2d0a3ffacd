use bytes::Bytes;

use crate::catalog::schema;
use crate::walk::Embedded;
use crate::{Node, Options, Problem, Severity, Tree, decode};

/// The position of the checksum, which follows the version.
const CRC: usize = 2;
/// The position of the first byte that the checksum covers.
const CRC_COVERS_FROM: usize = 6;

/// Decodes a producer state snapshot (`.snapshot`).
pub fn producers(bytes: Bytes, options: &Options) -> Tree {
    let schema = schema("ProducerSnapshot").expect("the schema is built in");
    let mut tree = decode::opened(bytes, Embedded::Versioned(schema), options);
    let declared = tree.bytes.get(CRC..CRC_COVERS_FROM);
    let Some(declared) = declared.and_then(|declared| declared.first_chunk()) else {
        return tree;
    };
    let declared = u32::from_be_bytes(*declared);
    let computed = crc32c::crc32c(&tree.bytes[CRC_COVERS_FROM..]);
    if let Some(node) = find(&mut tree.root, "Crc") {
        let fits = if declared == computed {
            "matches"
        } else {
            "does not match"
        };
        node.note = Some(format!("{declared:#010x}, {fits} the data").into());
    }
    if declared != computed {
        tree.problems.push(Problem {
            severity: Severity::Broken,
            offset: CRC,
            region: None,
            path: "Crc".to_owned(),
            what: format!("checksum mismatch: stored {declared:#010x}, computed {computed:#010x}"),
        });
    }
    tree
}

fn find<'a>(node: &'a mut Node, name: &str) -> Option<&'a mut Node> {
    if node.name == name {
        return Some(node);
    }
    node.children.iter_mut().find_map(|child| find(child, name))
}
