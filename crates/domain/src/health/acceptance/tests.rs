//! Tests what accepts a finding for one application.

use super::*;
use crate::cluster::local_volume::{LocalVolume, VolumeClass};
use crate::forecast::last_pod::HarmKind;

fn app(name: &str) -> Application {
    Application { namespace: "shop".into(), kind: "Deployment".into(), name: name.into() }
}

fn volumes(classes: &[VolumeClass]) -> HarmKind {
    HarmKind::Volumes(classes.iter().map(|class| LocalVolume { class: *class, .."files".into() }).collect())
}

fn source(check: &GateId, kind: HarmKind, flag: &str, annotations: &KeptAnswers) -> Option<Source> {
    let harm = Harm { app: app("web"), kind, ..Harm::default() };
    let reasons = BTreeMap::from([(flag.to_owned(), "why".to_owned())]);
    let options = DrainOptions { delete_emptydir_data: flag == "delete", ..DrainOptions::default() };
    let acceptance = Acceptances::new(&reasons, &options, annotations).of(&AppFinding::new(check, &harm));
    acceptance.map(|acceptance| acceptance.source)
}

#[test]
fn wildcard_covers_no_data() {
    use VolumeClass::{Data, Unknown};
    let none = KeptAnswers::default();
    for check in [GateId::EmptyDir, GateId::HostData] {
        // The flag, and whether it covers an unknown volume and one with data beside it.
        let cases = [
            (format!("{check}"), true, true),
            (format!("{check}:shop/web"), true, true),
            (format!("{check}:shop/*"), true, false),
            (format!("{check}:*"), check == GateId::EmptyDir, false),
            (format!("{check}:other/*"), false, false),
            (format!("{check}:*/*"), false, false),
            (format!("{check}:shop/db"), false, false),
            ("last-replica:shop/*".to_owned(), false, false),
            ("delete".to_owned(), check == GateId::EmptyDir, check == GateId::EmptyDir),
        ];
        for (flag, unknown, data) in cases {
            let covers = |classes| source(&check, volumes(classes), &flag, &none).is_some();
            assert_eq!((covers(&[Unknown]), covers(&[Unknown, Data])), (unknown, data), "{check} {flag}");
        }
    }
    assert!(source(&GateId::LastReplica, HarmKind::Outage, "last-replica:shop/*", &none).is_some());
}

#[test]
fn data_needs_the_annotation_on_its_workload() {
    let (unknown, data) = (|| volumes(&[VolumeClass::Unknown]), || volumes(&[VolumeClass::Data]));
    let mut annotations = KeptAnswers::default();
    annotations.add_namespace("shop", "emptydir, host-data");
    annotations.add_workload(&app("other"), "emptydir");
    assert_eq!(
        source(&GateId::EmptyDir, unknown(), "", &annotations),
        Some(Source::Namespace("shop".into()))
    );
    assert_eq!(source(&GateId::EmptyDir, data(), "", &annotations), None);

    annotations.add_workload(&app("web"), "emptydir");
    assert_eq!(source(&GateId::EmptyDir, data(), "", &annotations), Some(Source::Workload(app("web"))));
    assert_eq!(source(&GateId::HostData, data(), "", &annotations), None);
    assert!(annotations.notes.is_empty());

    let stored = serde_json::to_string(&annotations).unwrap();
    assert_eq!(serde_json::from_str::<KeptAnswers>(&stored).unwrap(), annotations);
}

#[test]
fn annotation_accepts_an_outage_only_for_a_lack_of_room() {
    let mut annotations = KeptAnswers::default();
    annotations.add_workload(&app("web"), "last-replica");
    assert!(source(&GateId::LastReplica, HarmKind::LackOfRoom, "", &annotations).is_some());
    assert_eq!(source(&GateId::LastReplica, HarmKind::Outage, "", &annotations), None);

    annotations.protect(&app("web"), "is cluster DNS");
    assert_eq!(source(&GateId::LastReplica, HarmKind::LackOfRoom, "", &annotations), None);
    assert!(
        source(&GateId::LastReplica, HarmKind::LackOfRoom, "last-replica:shop/web", &annotations).is_some()
    );
}

#[test]
fn configuration_has_the_limits_of_the_annotations() {
    let keeping = |name: &str| {
        KeptAnswers::new(BTreeMap::from([(name.to_owned(), "why".to_owned())]).try_into().unwrap())
    };
    let (unknown, data) = (|| volumes(&[VolumeClass::Unknown]), || volumes(&[VolumeClass::Data]));
    let cases = [
        ("emptydir:shop/web", GateId::EmptyDir, data(), true),
        ("emptydir:shop/db", GateId::EmptyDir, unknown(), false),
        ("emptydir:shop/*", GateId::EmptyDir, unknown(), true),
        ("emptydir:shop/*", GateId::EmptyDir, data(), false),
        ("emptydir:*", GateId::EmptyDir, unknown(), true),
        ("emptydir:*", GateId::EmptyDir, data(), false),
        ("emptydir:*", GateId::HostData, unknown(), false),
        ("host-data:shop/web", GateId::HostData, data(), true),
        ("last-replica:shop/*", GateId::LastReplica, HarmKind::LackOfRoom, true),
        ("last-replica:shop/web", GateId::LastReplica, HarmKind::Outage, false),
    ];
    for (name, check, kind, covers) in cases {
        let expected = covers.then(|| Source::Configuration(name.into()));
        assert_eq!(source(&check, kind, "", &keeping(name)), expected, "{name}");
    }

    let mut essential = keeping("last-replica:shop/web");
    essential.protect(&app("web"), "is cluster DNS");
    assert_eq!(source(&GateId::LastReplica, HarmKind::LackOfRoom, "", &essential), None);
}

#[test]
fn one_invalid_entry_voids_the_annotation() {
    for value in ["emptydir,drain-blocked", "emptyDir", "emptydir host-data", "emptydir:shop/web", "*"] {
        let mut annotations = KeptAnswers::default();
        annotations.add_workload(&app("web"), value);
        assert_eq!(source(&GateId::EmptyDir, volumes(&[VolumeClass::Unknown]), "", &annotations), None);
        assert_eq!(annotations.notes.len(), 1, "{value}");
    }
}
