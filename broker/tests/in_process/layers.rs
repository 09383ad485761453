//! Imports in `broker/src` go one way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A directory imports only those before it.
const LAYERS: [&str; 6] = [
    "base",
    "config",
    "features",
    "dispatch",
    "listeners",
    "member",
];

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The layer of a module path, or the feature within that layer.
fn unit<'a>(mut parts: impl Iterator<Item = &'a str>) -> String {
    match parts.next().unwrap() {
        "features" => format!("features/{}", parts.next().unwrap_or("mod")),
        layer => layer.to_owned(),
    }
}

fn collect(root: &Path, path: &Path, imports: &mut Imports) {
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            collect(root, &entry.unwrap().path(), imports);
        }
    } else if !path.ends_with("tests.rs") {
        let module = path.strip_prefix(root).unwrap().with_extension("");
        let own = unit(module.iter().map(|part| part.to_str().unwrap()));
        let text = std::fs::read_to_string(path).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let code = lines.filter(|line| !line.trim_start().starts_with("//"));
        for used in code.flat_map(|line| line.split("crate::").skip(1)) {
            let names = used.split(|c: char| !c.is_alphanumeric() && c != '_');
            let used = unit(names.filter(|name| !name.is_empty()));
            if used != own {
                imports.entry(own.clone()).or_default().insert(used);
            }
        }
    }
}

#[test]
fn imports_follow_the_layers_and_have_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut imports = Imports::new();
    for layer in LAYERS {
        collect(&root, &root.join(layer), &mut imports);
    }
    assert!(imports["dispatch"].contains("features/pop"));
    let rank = |unit: &str| LAYERS.iter().position(|layer| unit.starts_with(layer));
    for (own, used) in &imports {
        // Re-exports of the crate's root, such as `Broker`, count as the top layer.
        let top = LAYERS.len() - 1;
        let above = used
            .iter()
            .find(|used| Some(rank(used).unwrap_or(top)) > rank(own));
        assert_eq!(above, None, "{own} imports a layer above it");
    }
    while let Some(leaf) = imports.iter().find_map(|(own, used)| {
        let is_leaf = used.iter().all(|used| !imports.contains_key(used));
        is_leaf.then(|| own.clone())
    }) {
        imports.remove(&leaf);
    }
    assert_eq!(imports, Imports::new(), "these import each other");
}
