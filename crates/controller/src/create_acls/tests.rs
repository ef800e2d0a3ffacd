use klamm_metadata::Record;

use super::*;
use crate::testing::Fixture;

pub(crate) fn creation(name: &str) -> AclCreation {
    AclCreation {
        resource_type: ResourceType::Topic.to_wire(),
        resource_name: name.into(),
        resource_pattern_type: PatternType::Literal.to_wire(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Read.to_wire(),
        permission_type: Permission::Allow.to_wire(),
        ..Default::default()
    }
}

fn decide(fixture: &Fixture, creations: Vec<AclCreation>) -> Decision<CreateAclsResponse> {
    let request = CreateAclsRequest {
        creations,
        ..Default::default()
    };
    let requested = CreateAcls {
        request: &request,
        is_enabled: true,
    };
    let mut next = 0;
    requested.decide(&fixture.view(), || {
        next += 1;
        // Generate duplicate ids on purpose.
        Uuid::from_bytes([next / 2; 16])
    })
}

fn code(fixture: &Fixture, creation: AclCreation) -> ErrorCode {
    let decision = decide(fixture, vec![creation]);
    let code = ErrorCode(decision.response.results[0].error_code);
    assert_eq!(decision.records.is_empty(), code != ErrorCode::NONE);
    code
}

#[test]
fn duplicate_acl_is_created_once() {
    let mut fixture = Fixture::new(0);
    let decision = decide(&fixture, vec![creation("t"), creation("u"), creation("t")]);
    let codes: Vec<_> = decision
        .response
        .results
        .iter()
        .map(|r| r.error_code)
        .collect();
    assert_eq!(codes, [0, 0, 0]);
    let ids: BTreeSet<_> = decision
        .records
        .iter()
        .map(|record| match record {
            Record::AccessControlEntry(acl) => acl.id,
            other => panic!("expected an AccessControlEntryRecord, got {other:?}"),
        })
        .collect();
    assert_eq!(ids.len(), 2);
    fixture.apply_decision(&decision);
    let again = decide(&fixture, vec![creation("u"), creation("v")]);
    fixture.apply_decision(&again);
    assert_eq!(again.records.len(), 1);
    assert_eq!(fixture.image.acls().iter().count(), 3);
}

#[test]
fn create_acls_rejects_invalid_acls_and_creates_the_valid_ones() {
    let fixture = Fixture::new(0);
    let wrong = [
        AclCreation {
            resource_type: 0,
            ..creation("t")
        },
        AclCreation {
            resource_type: 1,
            ..creation("t")
        },
        AclCreation {
            resource_type: 99,
            ..creation("t")
        },
        AclCreation {
            resource_type: 4,
            ..creation("t")
        },
        AclCreation {
            resource_pattern_type: 1,
            ..creation("t")
        },
        AclCreation {
            resource_pattern_type: 2,
            ..creation("t")
        },
        AclCreation {
            operation: 1,
            ..creation("t")
        },
        AclCreation {
            permission_type: 0,
            ..creation("t")
        },
        AclCreation {
            principal: "alice".into(),
            ..creation("t")
        },
        AclCreation {
            principal: "".into(),
            ..creation("t")
        },
        AclCreation {
            host: "".into(),
            ..creation("t")
        },
        creation(""),
    ];
    for wrong in &wrong {
        assert_eq!(
            code(&fixture, wrong.clone()),
            ErrorCode::INVALID_REQUEST,
            "invalid ACL must be rejected: {wrong:?}"
        );
    }
    let mut all = wrong.to_vec();
    all.push(creation("t"));
    assert_eq!(decide(&fixture, all).records.len(), 1);
    let cluster = AclCreation {
        resource_type: 4,
        ..creation("kafka-cluster")
    };
    assert_eq!(code(&fixture, cluster), ErrorCode::NONE);
}

#[test]
fn acl_hosts_accept_cidr_ranges_since_metadata_version_4_4() {
    let mut fixture = Fixture::new(0);
    let host = |host: &str| AclCreation {
        host: host.into(),
        ..creation("t")
    };
    let right = [
        "*",
        "1.2.3.4",
        "::1",
        "a.host",
        "10.0.0.1/8",
        "::/0",
        "fe80::/10",
        "1.2.3.4/032",
    ];
    for right in right {
        assert_eq!(
            code(&fixture, host(right)),
            ErrorCode::NONE,
            "ACL host {right} must be accepted"
        );
    }
    let wrong = [
        "10.0.0.0/33",
        "10.0.0.0/",
        "/8",
        "a/8",
        "10.0.0/8",
        "10.0.0.0/-1",
        "10.0.0.0/+8",
        "*/8",
        "::/129",
        "10.0.0.0/8/9",
        "::ffff:1.2.3.4/100",
        " 10.0.0.0/8",
        "10.0.0.0/00000000008",
    ];
    for wrong in wrong {
        assert_eq!(
            code(&fixture, host(wrong)),
            ErrorCode::INVALID_REQUEST,
            "ACL host {wrong} must be rejected"
        );
    }
    fixture.feature("metadata.version", 31);
    assert_eq!(
        code(&fixture, host("10.0.0.0/8")),
        ErrorCode::UNSUPPORTED_VERSION
    );
    assert_eq!(code(&fixture, host("10.0.0.0")), ErrorCode::NONE);
}

#[test]
fn create_acls_without_an_authorizer_returns_security_disabled() {
    let fixture = Fixture::new(0);
    let request = CreateAclsRequest {
        creations: vec![creation("t"), creation("u")],
        ..Default::default()
    };
    let requested = CreateAcls {
        request: &request,
        is_enabled: false,
    };
    let decision = requested.decide(&fixture.view(), || Uuid::ZERO);
    assert_eq!(decision.records, []);
    let codes = decision
        .response
        .results
        .iter()
        .map(|result| ErrorCode(result.error_code));
    assert!(codes.eq([ErrorCode::SECURITY_DISABLED; 2]));
}
