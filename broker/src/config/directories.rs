//! Resolves directory settings. A store never depends silently on the working directory: started
//! from another one, the member would find an empty store.

use std::path::{Path, PathBuf};

use super::environment::Environment;
use super::values::Values;

const ROOT: &str = "storePathRootDir";
const STORE_KEYS: [&str; 3] = [ROOT, "storePathCommitLog", "storePathDLedgerCommitLog"];

/// Fills in the default store directory and expands paths below the home directory.
pub(super) fn resolve(values: &mut Values, environment: &Environment) {
    if values.optional(ROOT).is_none() {
        let root = default_root(environment, &mut values.warnings);
        values.set(ROOT, root.to_string_lossy());
    }
    for key in STORE_KEYS.into_iter().chain(["logDir"]) {
        if let Some(path) = below_home(values.text(key), environment) {
            values.set(key, path.to_string_lossy());
        }
    }
    for key in STORE_KEYS {
        if let (Some(path), Some(current)) = (values.optional(key), &environment.working_dir)
            && Path::new(path).is_relative()
        {
            let warning = format!(
                "configuration key {key} = '{path}' is relative to the working directory {}; \
                 use an absolute path, so that the store is found from any directory",
                current.display()
            );
            values.warnings.push(warning);
        }
    }
}

fn default_root(environment: &Environment, warnings: &mut Vec<String>) -> PathBuf {
    if let Some(home) = &environment.home {
        return home.join("store");
    }
    let local = environment
        .working_dir
        .clone()
        .unwrap_or_default()
        .join("store");
    // Earlier versions created the store in the working directory.
    let (root, place) = match &environment.account_home {
        Some(home) if !local.is_dir() => (home.join("store"), "the account's home directory"),
        _ => (
            local,
            "the working directory; set storePathRootDir to an absolute path",
        ),
    };
    warnings.push(format!(
        "neither HOME nor {ROOT} is set: using the store {} in {place}",
        root.display()
    ));
    root
}

/// Expands a path such as `~/store`; RocketMQ's documentation gives its default as `$HOME/store`.
/// A store that exists under the literal path stays there.
fn below_home(written: &str, environment: &Environment) -> Option<PathBuf> {
    let mut prefixes = ["~/", "$HOME/", "${HOME}/"].into_iter();
    let rest = prefixes.find_map(|prefix| written.strip_prefix(prefix))?;
    let home = environment
        .home
        .as_ref()
        .or(environment.account_home.as_ref())?;
    (!Path::new(written).exists()).then(|| home.join(rest))
}

#[cfg(test)]
mod tests {
    use super::super::checked::read;
    use super::*;

    #[test]
    fn a_store_never_depends_silently_on_the_working_directory() {
        let dir = tempfile::tempdir().unwrap();
        let local = dir.path().join("store");
        let store = |conf: &str, account_home: Option<&str>| {
            let environment = Environment {
                account_home: account_home.map(PathBuf::from),
                working_dir: Some(dir.path().to_owned()),
                ..Environment::default()
            };
            let config = read(conf.as_bytes(), &[], &environment).unwrap();
            let warned = config
                .values
                .warnings
                .concat()
                .contains("working directory");
            (config.node.store.root, warned)
        };
        let home = Some("/home/x");
        assert_eq!(store("", home), ("/home/x/store".into(), false));
        assert_eq!(
            store("storePathRootDir=~/s", home),
            ("/home/x/s".into(), false)
        );
        assert_eq!(store("storePathRootDir=s", home), ("s".into(), true));
        assert_eq!(store("", None), (local.clone(), true));
        std::fs::create_dir(&local).unwrap();
        assert_eq!(store("", home), (local, true));
    }
}
