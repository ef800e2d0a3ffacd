//! Captures with other protocols that have a size prefix.

use klamm_explain::capture::Carries;
use klamm_explain::decode::with_size;

use super::build::{Connection, conversations, pcap};
use super::read;

/// Asserts that a connection with these exchanges does not affect the Kafka connection beside it.
fn assert_is_other(name: &str, exchanges: &[[Vec<u8>; 2]]) {
    let kafka = conversations(1, 3, 1_448);
    let expected = read(&pcap(&kafka));

    for segment_size in [4, 1_448] {
        let mut other = Connection::open(50_000, [1, 2]);
        for [request, response] in exchanges {
            other.send(true, request, segment_size);
            other.send(false, response, segment_size);
        }

        let shown = read(&pcap(&[kafka.clone(), other.close()].concat()));
        assert_eq!(
            shown.summary.connections[1].carries,
            Carries::Other,
            "{name}"
        );
        assert_eq!(shown.messages, expected.messages, "{name}");
        assert_eq!(shown.findings, [], "{name}");
        assert!(shown.summary.is_sound(), "{name}");
    }
}

fn sized(parts: &[&[u8]]) -> Vec<u8> {
    with_size(&parts.concat()).to_vec()
}

#[test]
fn zookeeper_session_is_not_kafka() {
    let timeout = 18_000_i32.to_be_bytes();
    // A new session, and reconnections whose last transaction id reads as a client ID.
    for zxid in [
        0_u64,
        0x1_0000_0019,
        0x1_0001_6162,
        0x1_0002_6162,
        0x1_0003_6162,
    ] {
        let login = sized(&[&[0; 4], &zxid.to_be_bytes(), &timeout, &[0; 29]]);
        let mut exchanges = vec![[login, sized(&[&[0; 4], &timeout, &[0; 29]])]];
        for xid in (1..=10).map(i32::to_be_bytes) {
            let exists = sized(&[&xid, b"\0\0\0\x03\0\0\0\x0b/controller\0"]);
            exchanges.push([exists, sized(&[&xid, &[0; 12]])]);
        }

        assert_is_other(&format!("ZooKeeper at {zxid:#x}"), &exchanges);
    }
}

#[test]
fn postgresql_session_is_not_kafka() {
    // This size includes the prefix, so the frame seems incomplete when the server responds.
    let startup = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0".to_vec();
    let authenticated = b"R\0\0\0\x08\0\0\0\0".to_vec();
    let query = b"Q\0\0\0\x0eselect 1;\0".to_vec();
    let ready = b"Z\0\0\0\x05I".to_vec();

    assert_is_other("PostgreSQL", &[[startup, authenticated], [query, ready]]);
}
