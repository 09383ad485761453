//! Whether brokers and nameservers agree that there is a second set of addresses.

use std::collections::BTreeMap;

use crate::command::findings::{Finding, catalog};

/// A server's address and its settings.
pub(super) type Server<'a> = (&'a str, &'a BTreeMap<String, String>);

/// Names the servers without their half of the setup, if any server has its half.
pub(super) fn findings(nameservers: &[Server<'_>], members: &[Server<'_>]) -> Vec<Finding> {
    let (mut findings, mut is_used) = (Vec::new(), false);
    for (key, servers) in [
        ("alternateListenPort", nameservers),
        ("alternateAddress", members),
    ] {
        let mut lacking = Vec::new();
        for (address, settings) in servers {
            match settings.get(key).map(String::as_str) {
                None | Some("" | "0") => lacking.push(*address),
                Some(_) => is_used = true,
            }
        }
        if !lacking.is_empty() {
            findings.push(catalog::alternate_missing(&key, &lacking.join(", ")));
        }
    }
    findings.retain(|_| is_used);
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_setup_is_reported() {
        let found = |port: &str, address: &str| {
            let one = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let nameserver = one("alternateListenPort", port);
            let member = one("alternateAddress", address);
            let findings = findings(&[("n:1", &nameserver)], &[("m:1", &member)]);
            String::from_iter(findings.iter().map(|it| it.text("problem")))
        };
        assert_eq!([found("0", ""), found("9877", "a:3")], ["", ""]);
        assert!(found("0", "a:3").contains("alternateListenPort is not set on n:1"));
        assert!(found("9877", "").contains("alternateAddress is not set on m:1"));
    }
}
