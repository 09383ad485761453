//! The options that a cluster keeps from its first start, each in a file in `DIR/run`. Pure.

use anyhow::{Result, bail, ensure};

/// File names, and the values of options that were not given.
pub(super) const DEFAULTS: [(&str, &str); 7] = [
    ("port-base", ""),
    ("groups", "1"),
    ("regions", "1"),
    ("leader-endpoint", "yes"),
    ("secure", "no"),
    ("archive", "no"),
    ("namesrv-addr", ""),
];
/// The ports of one group in one region are up to 53 above the base.
const BASE_MAX: u32 = 65535 - 53;

/// Valid values for some of the options, in the order of [`DEFAULTS`].
#[derive(Clone, Debug, Default)]
pub(super) struct Choices([Option<String>; DEFAULTS.len()]);

impl Choices {
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let is_within = |min, max| value.parse().is_ok_and(|it: u32| min <= it && it <= max);
        match name {
            "port-base" => ensure!(
                value.is_empty() || is_within(1024, BASE_MAX),
                "--port-base {value} is not a number from 1024 to {BASE_MAX}"
            ),
            "groups" => ensure!(
                is_within(1, 9),
                "--groups {value} is not a number from 1 to 9"
            ),
            "regions" => ensure!(is_within(1, 2), "--regions {value} is neither 1 nor 2"),
            "namesrv-addr" => {}
            _ => ensure!(
                matches!(value, "yes" | "no"),
                "'{value}' is neither yes nor no"
            ),
        }
        if let Some(at) = DEFAULTS.iter().position(|it| it.0 == name) {
            self.0[at] = Some(value.to_owned());
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// `None` selects the ports of RocketMQ's sample files.
    pub(super) port_base: Option<u32>,
    pub(super) groups: u32,
    pub(super) regions: u32,
    pub(super) has_leader_endpoint: bool,
    pub(super) is_secure: bool,
    pub(super) has_archive: bool,
    /// A nameserver that the cluster uses, but does not start.
    pub(super) namesrv: Option<String>,
}

impl Options {
    /// Combines the command line with what directory `dir` has stored.
    pub(super) fn merge(given: &Choices, stored: &Choices, dir: &str) -> Result<Options> {
        let mut values = DEFAULTS.map(|it| it.1);
        for (at, (name, _)) in DEFAULTS.into_iter().enumerate() {
            let (given, stored) = (given.0[at].as_deref(), stored.0[at].as_deref());
            if let Some(stored) = stored.filter(|it| given.is_some_and(|given| given != *it)) {
                let how = match (name.trim_end_matches("-addr"), stored) {
                    ("leader-endpoint", _) => "without --no-leader-endpoint".to_owned(),
                    (option, "no" | "") => format!("without --{option}"),
                    (option, _) => format!("with --{option} {stored}"),
                };
                bail!("{dir} was started {how}; use another --dir to change that");
            }
            values[at] = stored.or(given).unwrap_or(values[at]);
        }
        let [base, groups, regions, endpoint, secure, archive, namesrv] = values;
        ensure!(
            secure == "no" || namesrv.is_empty(),
            "--secure starts its own nameserver and cannot be combined with --namesrv"
        );
        Ok(Options {
            port_base: base.parse().ok(),
            groups: groups.parse()?,
            regions: regions.parse()?,
            has_leader_endpoint: endpoint == "yes",
            is_secure: secure == "yes",
            has_archive: archive == "yes",
            namesrv: Some(namesrv.to_owned()).filter(|it| !it.is_empty()),
        })
    }

    /// The values to store, in the order of [`DEFAULTS`].
    pub(super) fn values(&self) -> [String; DEFAULTS.len()] {
        let word = |is_on| if is_on { "yes" } else { "no" }.to_owned();
        [
            self.port_base.map(|it| it.to_string()).unwrap_or_default(),
            self.groups.to_string(),
            self.regions.to_string(),
            word(self.has_leader_endpoint),
            word(self.is_secure),
            word(self.has_archive),
            self.namesrv.clone().unwrap_or_default(),
        ]
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn choices(pairs: &[(&str, &str)]) -> Choices {
        let mut choices = Choices::default();
        for (name, value) in pairs {
            choices.set(name, value).unwrap();
        }
        choices
    }

    pub(in crate::local) fn options(pairs: &[(&str, &str)]) -> Options {
        Options::merge(&choices(pairs), &Choices::default(), "D").unwrap()
    }

    #[test]
    fn stored_options_apply_to_later_commands() {
        let first = options(&[("port-base", "9000"), ("groups", "3"), ("secure", "yes")]);
        let values = first.values();
        let stored = DEFAULTS
            .iter()
            .zip(&values)
            .map(|(it, value)| (it.0, value.as_str()));
        let stored = choices(&Vec::from_iter(stored));
        let merge = |pairs| Options::merge(&choices(pairs), &stored, "D");
        assert_eq!(merge(&[]).unwrap(), first);
        assert_eq!(merge(&[("groups", "3")]).unwrap(), first);
        let error = |pairs| merge(pairs).unwrap_err().to_string();
        assert!(error(&[("groups", "2")]).starts_with("D was started with --groups 3;"));
        assert!(error(&[("archive", "yes")]).starts_with("D was started without --archive;"));
        assert!(error(&[("namesrv-addr", "a:1")]).starts_with("D was started without --namesrv;"));
    }
}
