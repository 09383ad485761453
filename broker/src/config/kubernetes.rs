//! `kubernetesPods`: the pods that a leader may take out of their Services.

use std::collections::BTreeMap;

use super::peers::parse_id;
use super::values::Values;
use super::{ConfigError, items, refused};

const KEY: &str = "kubernetesPods";

/// The names of the pods by member ID. Empty if the key is not set.
pub(super) fn pods(values: &Values, self_id: u64) -> Result<BTreeMap<u64, String>, ConfigError> {
    let Some(text) = values.optional(KEY) else {
        return Ok(BTreeMap::new());
    };
    let allowed = "three or more members, this one among them, each with a pod of its own, such as \
                   n0-mq-a-0;n1-mq-a-1;n2-mq-a-2";
    let pods = parse(text).filter(|pods| pods.len() >= 3 && pods.contains_key(&self_id));
    pods.ok_or_else(|| refused(KEY, text, allowed))
}

fn parse(text: &str) -> Option<BTreeMap<u64, String>> {
    let mut pods = BTreeMap::new();
    for item in items(text, ';') {
        let (id, name) = item.split_once('-')?;
        // The name becomes a part of a URL.
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = name.starts_with(is_plain)
            && name.chars().all(|c| is_plain(c) || "-.".contains(c))
            && pods.values().all(|other| other != name);
        if !is_valid || pods.insert(parse_id(id).ok()?, name.to_owned()).is_some() {
            return None;
        }
    }
    Some(pods)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_one_pod_with_a_plain_name() {
        let pods = [(3, "mq-a-0".to_owned()), (4, "mq-a-1".to_owned())];
        assert_eq!(parse("n3-mq-a-0; n4-mq-a-1;"), Some(pods.into()));
        for text in [
            "mq-a-0",
            "n0-",
            "n0-..",
            "n0-a/b",
            "n0-a,n1-b",
            "n0-a;n0-b",
            "n0-a;n1-a",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
