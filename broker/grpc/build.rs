//! Compiles `proto/messaging.proto` without an external protoc, and describes the memory layout of
//! its messages for `src/transport/decode.rs`.

use std::fmt::Write as _;
use std::path::PathBuf;

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    // Read at run time: a target directory may serve a checkout that has moved.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    println!("cargo:rerun-if-changed=proto/messaging.proto");
    let files = protox::compile(["messaging.proto"], [&root])?;
    let layouts = layouts(&DescriptorPool::from_file_descriptor_set(files.clone())?)?;
    std::fs::write(
        PathBuf::from(std::env::var("OUT_DIR")?).join("layouts.rs"),
        layouts,
    )?;
    // The server frames messages itself, so that it can reject them before they are buffered.
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".")
        .btree_map(".")
        .compile_fds(files)?;
    Ok(())
}

/// An implementation of `Layout` for each message.
fn layouts(pool: &DescriptorPool) -> Result<String> {
    let mut code = String::new();
    for message in pool.all_messages().filter(|it| !it.is_map_entry()) {
        let fields = Vec::from_iter(message.fields().map(|it| field(&it))).join(", ");
        let name = rust_type(&message);
        writeln!(
            code,
            "impl Layout for {name} {{ const FIELDS: &[Field] = &[{fields}]; }}"
        )?;
    }
    Ok(code)
}

fn field(field: &FieldDescriptor) -> String {
    let (content, element) = match field.kind() {
        Kind::Message(_) if field.is_map() => (
            "Message(MAP_ENTRY)".to_owned(),
            "(String, String)".to_owned(),
        ),
        Kind::Message(message) => {
            let name = rust_type(&message);
            (format!("Message({name}::FIELDS)"), name)
        }
        Kind::String => ("Text".to_owned(), "String".to_owned()),
        Kind::Bytes => ("Shared".to_owned(), "Bytes".to_owned()),
        _ => ("Numbers".to_owned(), "u64".to_owned()),
    };
    let holder = match (field.is_map(), field.is_list()) {
        (true, _) => format!("Map(size_of::<{element}>())"),
        (_, true) => format!("List(size_of::<{element}>())"),
        _ => "Inline".to_owned(),
    };
    format!("({}, Holder::{holder}, Content::{content})", field.number())
}

fn rust_type(message: &MessageDescriptor) -> String {
    format!("v2::{}", message.name().replace("UA", "Ua"))
}
