//! Compiles `courant.proto` to Rust messages and a descriptor set for reflection.
//!
//! The arguments are the `proto` directory, the output directory, and the first line of the Rust
//! file. `cargo xtask proto` supplies them.

use std::error::Error;
use std::path::Path;

use prost_build::{Config, Module};

const FILE: &str = "courant/v1/courant.proto";

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [source, output, first_line] = &arguments[..] else {
        return Err("expected three arguments. Run `cargo xtask proto` instead".into());
    };
    let mut compiler = protox::Compiler::new([source])?;
    compiler.include_source_info(true).include_imports(true).open_file(FILE)?;
    let output = Path::new(output);
    std::fs::create_dir_all(output)?;
    std::fs::write(output.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;

    let files = compiler.file_descriptor_set().file.into_iter();
    let requests =
        files.map(|file| (Module::from_protobuf_package_name(file.package()), file)).collect();
    // A `Bytes` field borrows from the request's buffer instead of copying it.
    let code = Config::new().bytes(["."]).btree_map(["."]).generate(requests)?;
    let module = Module::from_protobuf_package_name("courant.v1");
    let code = code.get(&module).ok_or("courant.proto has no package courant.v1")?;
    std::fs::write(output.join("messages.rs"), format!("{first_line}\n{code}"))?;
    Ok(())
}
