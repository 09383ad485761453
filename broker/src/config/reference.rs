//! Keeps `docs/configuration-reference.md` in line with [`KEYS`].
//!
//! The page owns the grouping, the meanings, and the defaults that `KEYS` leaves empty. The other
//! defaults, the run-time column and the list of keys that only warn come from `KEYS`. Run the test
//! with `RAFTMQ_UPDATE_DOCS=1` to rewrite them.

use super::keys::{self, KEYS, Use};

const PAGE: &str = "../docs/configuration-reference.md";
const UPDATE: &str = "RAFTMQ_UPDATE_DOCS";
const TABLES: &str = "<!-- generated: broker keys -->\n";
const WARNINGS: &str = "<!-- generated: keys that warn -->\n";
const END: &str = "<!-- end of generated part -->\n";
const WIDTH: usize = 100;

/// Renders a table row again from its key.
fn row(line: &str) -> String {
    let cells: Vec<&str> = line.split('|').map(str::trim).collect();
    let &["", name, default, _, meaning, ""] = cells.as_slice() else {
        panic!("{PAGE}: expected four cells: {line}");
    };
    let Some(key) = keys::find(name.trim_matches('`')).filter(|key| key.is_obeyed()) else {
        panic!("{PAGE}: {name} is not a key that has an effect");
    };
    let default = match key.default {
        "" => default.to_owned(),
        text => format!("`{text}`"),
    };
    assert!(!default.is_empty(), "{PAGE}: {name} needs a default");
    assert!(!meaning.is_empty(), "{PAGE}: {name} needs a meaning");
    let run_time = match key.usage {
        Use::Changeable => "yes",
        _ => "no",
    };
    format!("| {name} | {default} | {run_time} | {meaning} |")
}

fn tables(text: &str) -> String {
    for key in KEYS.iter().filter(|key| key.is_obeyed()) {
        let start = format!("| `{}` |", key.name);
        let rows = text.lines().filter(|line| line.starts_with(&start)).count();
        assert_eq!(rows, 1, "{PAGE}: {} needs exactly one row", key.name);
    }
    let mut rendered = String::new();
    for line in text.lines() {
        if line.starts_with("| `") {
            rendered.push_str(&row(line));
        } else {
            rendered.push_str(line);
        }
        rendered.push('\n');
    }
    rendered
}

/// The names of the keys that only warn, as a sorted and wrapped paragraph.
fn warnings() -> String {
    let mut names: Vec<String> = KEYS
        .iter()
        .filter(|key| matches!(key.usage, Use::Later | Use::NotApplicable))
        .map(|key| format!("`{}`", key.name))
        .collect();
    names.sort_unstable();
    let mut lines: Vec<String> = Vec::new();
    for word in names.join(", ").split(' ') {
        if let Some(line) = lines.last_mut()
            && line.len() + word.len() < WIDTH
        {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines.join("\n")
}

#[test]
fn configuration_reference_matches_key_table() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    let page = std::fs::read_to_string(&path).expect(PAGE);
    let (head, rest) = page.split_once(TABLES).expect(TABLES);
    let (body, rest) = rest.split_once(WARNINGS).expect(WARNINGS);
    let (_, tail) = rest.split_once(END).expect(END);
    let (body, names) = (tables(body), warnings());
    let expected = format!("{head}{TABLES}{body}{WARNINGS}\n{names}\n\n{END}{tail}");
    if std::env::var_os(UPDATE).is_some() {
        std::fs::write(&path, &expected).expect(PAGE);
        return;
    }
    // Line by line, so that a failure shows the row.
    for (found, wanted) in page.lines().zip(expected.lines()) {
        assert_eq!(found, wanted, "{PAGE} is out of date; set {UPDATE}=1");
    }
}
