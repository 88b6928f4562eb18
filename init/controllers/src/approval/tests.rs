//! Each test changes one field of a good request.
//!
//! openssl made the two `.csr` files: O=system:nodes, CN=system:node:w1, and for serving DNS:w1 and IP:10.77.0.21.

use fixture::config;
use machine_config::Part;

use super::*;

const SERVING: &str = include_str!("w1-serving.csr");
const CLIENT: &str = include_str!("w1-client.csr");

fn cluster() -> Cluster {
    config(Part::ControlPlane).cluster
}

fn decision(cluster: &Cluster, csr: &Value) -> Decision {
    let plane = config(Part::ControlPlane).parts.control_plane.unwrap();
    decide(cluster, &plane.node_tokens, &Roster::default(), csr)
}

/// w1 requests its serving certificate.
fn serving() -> Value {
    json!({
        "metadata": { "name": "csr-abcde" },
        "spec": {
            "signerName": Kind::Serving.signer(),
            "username": "system:node:w1",
            "groups": ["system:nodes", "system:authenticated"],
            "usages": ["digital signature", "server auth"],
            "request": STANDARD.encode(SERVING),
        },
        "status": {},
    })
}

/// w1 requests its first client certificate with its bootstrap token.
fn first() -> Value {
    let mut csr = serving();
    csr["spec"] = json!({
        "signerName": Kind::Client.signer(),
        "username": "system:bootstrap:w1aaaa",
        "groups": ["system:bootstrappers", "system:bootstrappers:nodes", "system:authenticated"],
        "usages": ["digital signature", "client auth"],
        "request": STANDARD.encode(CLIENT),
    });
    csr
}

/// w1 renews its client certificate.
fn renewal() -> Value {
    let mut csr = first();
    csr["spec"]["username"] = json!("system:node:w1");
    csr["spec"]["groups"] = json!(["system:nodes", "system:authenticated"]);
    csr
}

fn approved(csr: &Value) -> Approval {
    match decision(&cluster(), csr) {
        Decision::Approve(approval) => *approval,
        other => panic!("{other:?}"),
    }
}

fn reason(csr: &Value) -> DenialReason {
    match decision(&cluster(), csr) {
        Decision::LeavePending(reason) => reason,
        other => panic!("{other:?}"),
    }
}

fn with(mut csr: Value, field: &str, value: Value) -> Value {
    csr["spec"][field] = value;
    csr
}

#[test]
fn a_serving_certificate_has_the_names_of_its_machine() {
    let Approval { object, leaf, .. } = approved(&serving());
    assert_eq!(leaf.common_name, "system:node:w1");
    assert_eq!(leaf.dns_names, ["w1"]);
    assert_eq!(leaf.addresses, ["10.77.0.21".parse::<IpAddr>().unwrap()]);
    assert_eq!(leaf.usage, Usage::Server);
    assert_eq!(object["status"]["conditions"][0]["type"], "Approved");
    assert_eq!(object["spec"], serving()["spec"]);
}

#[test]
fn first_and_renewed_client_certificates_are_approved() {
    for csr in [first(), renewal()] {
        let leaf = approved(&csr).leaf;
        assert_eq!(leaf.common_name, "system:node:w1");
        assert_eq!(leaf.organization.as_deref(), Some("system:nodes"));
        assert_eq!(leaf.usage, Usage::Client);
        assert!(leaf.dns_names.is_empty() && leaf.addresses.is_empty());
    }
}

#[test]
fn a_requested_lifetime_can_only_shorten_the_default() {
    assert_eq!(approved(&serving()).lifetime, LIFETIME);
    assert_eq!(
        approved(&with(serving(), "expirationSeconds", json!(600))).lifetime,
        Duration::from_secs(600)
    );
    assert_eq!(approved(&with(serving(), "expirationSeconds", json!(u64::MAX))).lifetime, LIFETIME);
}

#[test]
fn the_certificate_is_added_to_the_approved_object() {
    let issued = with_certificate(&approved(&first()).object, "PEM");
    assert_eq!(issued["status"]["certificate"], STANDARD.encode("PEM"));
    assert_eq!(issued["status"]["conditions"][0]["type"], "Approved");
}

#[test]
fn decided_requests_and_those_for_other_signers_are_ignored() {
    let mut denied = serving();
    denied["status"] = json!({ "conditions": [{ "type": "Denied" }] });
    assert_eq!(decision(&cluster(), &denied), Decision::Ignore);
    let mut issued = serving();
    issued["status"] = json!({ "certificate": "…" });
    assert_eq!(decision(&cluster(), &issued), Decision::Ignore);
    let persons = with(serving(), "signerName", json!("kubernetes.io/kube-apiserver-client"));
    assert_eq!(decision(&cluster(), &persons), Decision::Ignore);
}

#[test]
fn only_nodes_may_request_certificates() {
    assert_eq!(
        reason(&with(serving(), "username", json!("alice"))),
        DenialReason::NotANode("alice".to_owned())
    );
    let groupless = with(serving(), "groups", json!(["system:authenticated"]));
    assert!(matches!(reason(&groupless), DenialReason::NotANode(_)));
    let groupless = with(first(), "groups", json!(["system:authenticated"]));
    assert!(matches!(reason(&groupless), DenialReason::NotANode(_)));
}

#[test]
fn the_token_of_one_machine_does_not_admit_another() {
    let stolen = with(first(), "username", json!("system:bootstrap:cp1aaa"));
    assert!(matches!(reason(&stolen), DenialReason::ForeignToken { .. }));
    assert_eq!(approved(&first()).joining, Some("w1".parse().unwrap()));
    assert_eq!(approved(&renewal()).joining, None);
}

#[test]
fn a_node_is_running_while_its_lease_is_renewed() {
    let w1 = "w1".parse().unwrap();
    let lease = json!({ "spec": { "renewTime": "2026-11-21T12:00:00.123456Z", "leaseDurationSeconds": 40 } });
    let start = Instant::now();
    let mut heartbeats = Heartbeats::default();
    let mut show_life = |lease: &Value, now: &str, seconds| {
        heartbeats.show_life(
            &w1,
            &Lease::deserialize(lease).unwrap(),
            now.parse().unwrap(),
            start + Duration::from_secs(seconds),
        )
    };
    assert!(show_life(&lease, "2026-11-21T12:00:39Z", 0));
    assert!(!show_life(&lease, "2026-11-21T12:00:41Z", 2));
    assert!(!show_life(&json!({}), "2026-11-21T12:00:00Z", 0));
}

#[test]
fn a_lease_from_a_clock_that_was_ahead_ends_when_it_is_not_renewed() {
    let w1 = "w1".parse().unwrap();
    let lease = |time: &str| json!({ "spec": { "renewTime": time, "leaseDurationSeconds": 40 } });
    let (now, start) = ("2026-11-21T10:00:00Z".parse().unwrap(), Instant::now());
    let mut heartbeats = Heartbeats::default();
    let mut show_life = |renewed: &str, seconds| {
        heartbeats.show_life(
            &w1,
            &Lease::deserialize(lease(renewed)).unwrap(),
            now,
            start + Duration::from_secs(seconds),
        )
    };
    assert!(show_life("2026-11-21T12:00:00Z", 0));
    assert!(show_life("2026-11-21T12:00:10Z", 39), "it has been renewed");
    assert!(show_life("2026-11-21T12:00:10Z", 78));
    assert!(!show_life("2026-11-21T12:00:10Z", 79));
}

#[test]
fn only_pending_requests_of_a_table_are_read() {
    let table = json!({
        "kind": "Table",
        "columnDefinitions": [{ "name": "Name" }, { "name": "Age" }, { "name": "Condition" }],
        "rows": [
            { "cells": ["csr-new", "1s", "Pending"] },
            { "cells": ["csr-old", "9m", "Approved,Issued"] },
        ],
    });
    let pending = |table: &Value| Table::deserialize(table).unwrap().pending();
    assert_eq!(pending(&table), ["csr-new"]);
    assert!(pending(&json!({ "rows": null })).is_empty());
}

#[test]
fn a_bootstrap_token_gets_no_serving_certificate() {
    let mut csr = serving();
    for field in ["username", "groups"] {
        csr["spec"][field] = first()["spec"][field].clone();
    }
    assert!(matches!(reason(&csr), DenialReason::NotANode(_)));
}

#[test]
fn unneeded_usages_are_refused() {
    for usages in
        [json!(["digital signature", "server auth", "client auth"]), json!(["digital signature"]), json!([])]
    {
        assert!(matches!(reason(&with(serving(), "usages", usages.clone())), DenialReason::Usages(_)));
        assert!(matches!(reason(&with(first(), "usages", usages)), DenialReason::Usages(_)));
    }
}

#[test]
fn unreadable_requests_stay_pending() {
    let nonsense = with(serving(), "request", json!(STANDARD.encode("nonsense")));
    assert!(matches!(reason(&nonsense), DenialReason::Unreadable(_)));
    assert!(matches!(reason(&with(serving(), "request", json!("%%%"))), DenialReason::Unreadable(_)));
}

#[test]
fn a_node_cannot_get_the_certificate_of_another() {
    for csr in [serving(), renewal()] {
        let other = with(csr, "username", json!("system:node:cp1"));
        assert!(matches!(reason(&other), DenialReason::Subject { .. }));
    }
}

#[test]
fn only_workers_and_control_planes_of_the_inventory_become_nodes() {
    let mut without_w1 = cluster();
    without_w1.machines.retain(|machine| machine.name.as_str() != "w1");
    let decided = decision(&without_w1, &first());
    assert_eq!(decided, Decision::LeavePending(DenialReason::UnknownMachine("w1".to_owned())));
    let mut etcd = cluster();
    for machine in &mut etcd.machines {
        machine.parts = [Part::Etcd].into();
    }
    assert_eq!(
        decision(&etcd, &first()),
        Decision::LeavePending(DenialReason::UnknownMachine("w1".to_owned()))
    );
}

fn request() -> Request {
    Request {
        common_names: vec!["system:node:w1".to_owned()],
        organizations: vec!["system:nodes".to_owned()],
        dns_names: vec!["w1".to_owned()],
        addresses: vec!["10.77.0.21".parse().unwrap()],
        ..Request::default()
    }
}

#[test]
fn subjects_other_than_a_single_node_are_refused() {
    let two_names = vec!["system:node:w1".to_owned(), "system:admin".to_owned()];
    let two_groups = vec!["system:nodes".to_owned(), "system:masters".to_owned()];
    for bad in [
        Request { common_names: two_names, ..request() },
        Request { common_names: vec!["system:admin".to_owned()], ..request() },
        Request { organizations: two_groups, ..request() },
        Request { organizations: vec!["system:masters".to_owned()], ..request() },
        Request { organizations: vec![], ..request() },
    ] {
        assert!(matches!(node_of(&bad), Err(DenialReason::Subject { .. })));
    }
}

fn names(request: &Request, kind: Kind) -> Result<(), DenialReason> {
    let cluster = cluster();
    let machine = cluster.machines.iter().find(|machine| machine.name.as_str() == "w1").unwrap();
    check_names(request, machine, kind)
}

#[test]
fn serving_certificates_without_names_are_refused() {
    let nameless = Request { dns_names: vec![], addresses: vec![], ..request() };
    assert_eq!(names(&nameless, Kind::Serving), Err(DenialReason::NoNames));
    assert_eq!(names(&nameless, Kind::Client), Ok(()));
}

#[test]
fn names_that_a_kubelet_does_not_use_are_refused() {
    assert_eq!(
        names(&Request { other_names: 1, ..request() }, Kind::Serving),
        Err(DenialReason::UnusedNames)
    );
    assert_eq!(names(&request(), Kind::Client), Err(DenialReason::UnusedNames));
}

#[test]
fn names_and_addresses_of_other_machines_are_refused() {
    let name = Request { dns_names: vec!["w1".to_owned(), "kubernetes.default.svc".to_owned()], ..request() };
    let foreign = DenialReason::ForeignName("kubernetes.default.svc".to_owned());
    assert_eq!(names(&name, Kind::Serving), Err(foreign));
    let address: IpAddr = "10.77.0.12".parse().unwrap();
    let both = Request { addresses: vec!["10.77.0.21".parse().unwrap(), address], ..request() };
    assert_eq!(names(&both, Kind::Serving), Err(DenialReason::ForeignAddress(address)));
}
