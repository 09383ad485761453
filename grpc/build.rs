//! Compiles `proto/messaging.proto` without an external protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read at run time: a target directory may serve a checkout that has moved.
    let root = std::path::PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    println!("cargo:rerun-if-changed=proto/messaging.proto");
    // The server frames messages itself, so that it can reject them before they are buffered.
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".")
        .btree_map(".")
        .compile_fds(protox::compile(["messaging.proto"], [&root])?)?;
    Ok(())
}
