//! Compiles `proto/proto/raft.proto` without an external protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read when it runs: a target folder may serve a checkout that has moved since.
    let package = std::path::PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    // The simulator's package uses this script too, from a deeper directory.
    let root = package
        .ancestors()
        .map(|directory| directory.join("proto/proto"))
        .find(|root| root.is_dir())
        .ok_or("no proto/proto above this package")?;
    println!("cargo:rerun-if-changed={}/raft.proto", root.display());
    let files = protox::compile(["raft.proto"], [&root])?;
    // Every `bytes` field becomes a `Bytes`: entries and frames are slices of the receive buffer.
    tonic_prost_build::configure()
        .bytes(".")
        .compile_fds(files)?;
    Ok(())
}
