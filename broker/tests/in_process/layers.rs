//! Imports in `broker/src` go one way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A directory imports only those before it.
const LAYERS: [&str; 11] = [
    "base",
    "config",
    "queues",
    "features/cluster",
    "features/security",
    "features/clients",
    "features/messaging",
    "features/admin",
    "dispatch",
    "listeners",
    "member",
];

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The layer of a module path, or the feature within that layer.
fn unit<'a>(mut parts: impl Iterator<Item = &'a str>) -> String {
    match parts.next().unwrap() {
        "features" => match parts.next().unwrap() {
            one @ ("admin" | "clients") => format!("features/{one}"),
            many => format!("features/{many}/{}", parts.next().unwrap()),
        },
        layer => layer.to_owned(),
    }
}

/// Each file with its code, without tests and comments.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        let entries = path.read_dir().unwrap();
        return entries
            .flat_map(|it| sources(&it.unwrap().path()))
            .collect();
    }
    if path.ends_with("tests.rs") {
        return Vec::new();
    }
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    vec![(path.to_owned(), code.collect::<Vec<_>>().join("\n"))]
}

fn collect(root: &Path, path: &Path, imports: &mut Imports) {
    for (path, code) in sources(path) {
        let module = path.strip_prefix(root).unwrap().with_extension("");
        let own = unit(module.iter().map(|part| part.to_str().unwrap()));
        for used in code.lines().flat_map(|line| line.split("crate::").skip(1)) {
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
    assert!(imports["dispatch"].contains("features/messaging/pop"));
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

/// Requires that only the code under `owner` contains these calls, and that it still does.
fn require_only_in(owner: &str, calls: &[&str]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = BTreeSet::new();
    for (path, code) in sources(&root) {
        let code: String = code.split_whitespace().collect();
        for call in calls.iter().filter(|call| code.contains(**call)) {
            assert!(path.starts_with(root.join(owner)), "{path:?}: {call}");
            found.insert(call);
        }
    }
    assert_eq!(found, calls.iter().collect());
}

#[test]
fn only_queues_reads_and_appends_messages() {
    let calls = [
        "state.record(",
        ".record(state)",
        ".record_at(",
        ".cached_records(",
        "state.units(",
        ".store_time_at(",
        ".offset_by_time(",
        "log.read(",
        "Messages{topic",
    ];
    require_only_in("queues", &calls);
}

#[test]
fn only_servers_sends_requests_to_other_servers() {
    let calls = [".invoke_any(", "client.invoke(", "world.invoke("];
    require_only_in("features/cluster/servers.rs", &calls);
}

#[test]
fn only_peers_sends_requests_to_all_members() {
    let calls = [
        ".ask_others(",
        ".ask_reachable(",
        ".ask_any(",
        ".ask_any_reachable(",
    ];
    require_only_in("features/cluster/peers.rs", &calls);
}
