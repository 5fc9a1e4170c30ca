//! Checks that the generated code matches `etcd.proto`.

use std::path::Path;

#[test]
fn the_messages_are_those_of_the_proto() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let out = tempfile::tempdir().unwrap();
    let descriptors = protox::compile([source.join("etcd.proto")], [&source]).unwrap();
    tonic_prost_build::configure()
        .build_client(true)
        .build_server(true)
        .bytes(".etcdserverpb.SnapshotResponse")
        .out_dir(out.path())
        .compile_fds(descriptors)
        .unwrap();
    let fresh = std::fs::read_to_string(out.path().join("etcdserverpb.rs")).unwrap();
    let kept = source.join("etcd.generated.rs");
    if std::env::var_os("UPDATE_ETCD_API").is_some() {
        std::fs::write(&kept, &fresh).unwrap();
    }
    assert_eq!(
        std::fs::read_to_string(kept).unwrap(),
        fresh,
        "run it with UPDATE_ETCD_API=1 to keep the new ones"
    );
}
