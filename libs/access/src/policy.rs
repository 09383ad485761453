//! Policy entries, and the decision that they make together.

use std::collections::HashMap;
use std::net::IpAddr;

use ipnet::IpNet;
use raftmq_proto::body::PolicyEntryInfo;
use raftmq_proto::message::name::{RETRY_TOPIC_MAX, RETRY_TOPIC_PREFIX};

use crate::{Actions, Error, Resource, shown};

/// Most `sourceIps` of one entry.
const SOURCES_MAX: usize = 256;

/// RocketMQ's policy type. `Default` entries count only if no `Custom` entry fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    Custom,
    Default,
}

impl Tier {
    pub(crate) const ALL: [Tier; 2] = [Tier::Custom, Tier::Default];

    pub(crate) fn parse(name: Option<&str>) -> Result<Tier, Error> {
        let name = name.map(str::trim).filter(|name| !name.is_empty());
        let name = name.unwrap_or("Custom");
        let mut tiers = Tier::ALL.into_iter();
        let tier = tiers.find(|it| it.name().eq_ignore_ascii_case(name));
        tier.ok_or_else(|| Error::not_allowed("policyType", name, "Custom or Default"))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Tier::Custom => "Custom",
            Tier::Default => "Default",
        }
    }
}

/// The resource types. No request asks for `Namespace`.
const TYPES: [&str; 4] = ["Topic", "Group", "Cluster", "Namespace"];

/// The canonical spelling of a resource pattern: `*`, or a type with a name, `prefix*` or `*`.
pub(crate) fn canonical(resource: &str) -> Result<String, Error> {
    let resource = resource.trim();
    if resource == "*" {
        return Ok(resource.to_owned());
    }
    let typed = resource.split_once(':').and_then(|(kind, name)| {
        let kind = TYPES.iter().find(|it| it.eq_ignore_ascii_case(kind))?;
        let name = name.trim();
        let stem = name.strip_suffix('*').unwrap_or(name);
        let is_valid = (1..=RETRY_TOPIC_MAX).contains(&name.len())
            && !stem.contains(|c: char| c == '*' || c == ',' || c.is_control());
        is_valid.then(|| format!("{kind}:{name}"))
    });
    typed.ok_or_else(|| {
        Error(format!(
            "resource {} is not valid: write *, or Topic:, Group: or Cluster: followed by a name \
             of up to {RETRY_TOPIC_MAX} bytes, prefix* or *",
            shown(resource)
        ))
    })
}

/// Allows or denies actions on the resources that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) tier: Tier,
    /// See [`canonical`].
    pub(crate) resource: String,
    pub(crate) actions: Actions,
    /// Empty means all.
    pub(crate) sources: Vec<IpNet>,
    pub(crate) allows: bool,
}

impl Entry {
    pub(crate) fn parse(tier: Tier, info: &PolicyEntryInfo) -> Result<Entry, Error> {
        let decision = &info.decision;
        let allows = match decision.trim().to_ascii_lowercase().as_str() {
            "allow" => true,
            "deny" => false,
            _ => return Err(Error::not_allowed("decision", decision, "Allow or Deny")),
        };
        if info.source_ips.len() > SOURCES_MAX {
            return Err(Error(format!(
                "an entry may have at most {SOURCES_MAX} sourceIps"
            )));
        }
        let sources = info.source_ips.iter().map(|text| source(text));
        Ok(Entry {
            tier,
            resource: canonical(&info.resource)?,
            actions: Actions::parse(&info.actions)?,
            sources: sources.collect::<Result<_, _>>()?,
            allows,
        })
    }

    pub(crate) fn info(&self) -> PolicyEntryInfo {
        let text = |net: &IpNet| match net.prefix_len() == net.max_prefix_len() {
            true => net.addr().to_string(),
            false => net.to_string(),
        };
        PolicyEntryInfo {
            actions: self.actions.names(),
            decision: if self.allows { "Allow" } else { "Deny" }.to_owned(),
            resource: self.resource.clone(),
            source_ips: self.sources.iter().map(text).collect(),
        }
    }

    /// A user has at most one entry with this key.
    pub(crate) fn key(&self) -> (Tier, &str) {
        (self.tier, &self.resource)
    }

    fn fits(&self, actions: Actions, source: Option<IpAddr>) -> bool {
        let has = |ip: IpAddr| self.sources.iter().any(|net| net.contains(&ip));
        self.actions.intersects(actions)
            && (self.sources.is_empty() || source.map_or(!self.allows, has))
    }
}

fn source(text: &str) -> Result<IpNet, Error> {
    let allowed = "an IP address or a CIDR block";
    let address = text.trim().parse::<IpAddr>();
    let net = address.map(|ip| IpNet::from(ip.to_canonical()));
    net.or_else(|_not_an_address| text.trim().parse())
        .map_err(|_not_a_block| Error::not_allowed("sourceIp", text, allowed))
}

/// The entries of one tier and one resource type, as positions in [`Policies::entries`].
#[derive(Debug, Default)]
struct Index {
    exact: HashMap<Box<str>, usize>,
    /// `Type:*` is the empty prefix.
    prefixes: HashMap<Box<str>, usize>,
    /// The distinct lengths of the prefixes, descending. They bound the cost of a lookup.
    lengths: Vec<usize>,
}

/// The entries of one user, indexed for lookups.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    /// Sorted by key.
    entries: Vec<Entry>,
    /// By tier, then by position in [`TYPES`].
    typed: [[Option<Box<Index>>; TYPES.len()]; 2],
    /// The entry for `*` of each tier.
    any: [Option<usize>; 2],
}

impl Policies {
    /// Of entries with one key, the first counts.
    pub(crate) fn new(mut entries: Vec<Entry>) -> Policies {
        entries.sort_by(|a, b| a.key().cmp(&b.key()));
        entries.dedup_by(|a, b| a.key() == b.key());
        let mut policies = Policies::default();
        for (at, entry) in entries.iter().enumerate() {
            let tier = entry.tier as usize;
            let Some((kind, name)) = entry.resource.split_once(':') else {
                policies.any[tier] = Some(at);
                continue;
            };
            let Some(kind) = TYPES.iter().position(|it| *it == kind) else {
                continue;
            };
            let index = policies.typed[tier][kind].get_or_insert_default();
            let Some(prefix) = name.strip_suffix('*') else {
                index.exact.insert(name.into(), at);
                continue;
            };
            index.prefixes.insert(prefix.into(), at);
            if let Err(place) = index.lengths.binary_search_by(|it| prefix.len().cmp(it)) {
                index.lengths.insert(place, prefix.len());
            }
        }
        Policies {
            entries,
            ..policies
        }
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(crate) fn get(&self, key: (Tier, &str)) -> Option<&Entry> {
        let at = self.entries.binary_search_by(|it| it.key().cmp(&key));
        self.entries.get(at.ok()?)
    }

    /// The most specific entry that fits decides. There are no ties, as keys are unique.
    pub(crate) fn allows(&self, actions: Actions, to: Resource<'_>, from: Option<IpAddr>) -> bool {
        let (kind, name) = match to {
            Resource::Topic(name) => match name.strip_prefix(RETRY_TOPIC_PREFIX) {
                Some(group) => (1, group),
                None => (0, name),
            },
            Resource::Group(name) => (1, name),
            Resource::Cluster(name) => (2, name),
        };
        let matching = self.typed.iter().zip(&self.any).flat_map(|(typed, any)| {
            let typed = typed[kind].iter().flat_map(|index| {
                let prefix = |length: &usize| index.prefixes.get(name.get(..*length)?);
                let exact = index.exact.get(name).into_iter();
                exact.chain(index.lengths.iter().filter_map(prefix))
            });
            typed.chain(any)
        });
        let mut matching = matching.map(|at| &self.entries[*at]);
        let decisive = matching.find(|entry| entry.fits(actions, from));
        decisive.is_some_and(|entry| entry.allows)
    }
}
