//! Checks that the generated code matches `etcd.proto`.

use std::path::Path;

#[test]
fn generated_code_is_up_to_date() {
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

    let generated = std::fs::read_to_string(out.path().join("etcdserverpb.rs")).unwrap();
    let checked_in = source.join("etcd.generated.rs");
    if std::env::var_os("UPDATE_ETCD_API").is_some() {
        std::fs::write(&checked_in, &generated).unwrap();
    }

    assert_eq!(
        std::fs::read_to_string(checked_in).unwrap(),
        generated,
        "run it with UPDATE_ETCD_API=1 to keep the new ones"
    );
}
