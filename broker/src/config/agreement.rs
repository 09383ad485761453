//! Settings in which the members of a group differ, and should not: the group would behave differently under each leader.

use std::collections::BTreeMap;

use raftmq_proto::properties_file;
use raftmq_remoting::mentions_secret;

use super::keys::{self, Kind};

/// Keys that are compared only within the first member's region.
const PER_REGION: [&str; 6] = [
    "regionId",
    "kubernetesPods",
    "alternateLeaderEndpoint",
    "leaderEndpoint",
    "leaderEndpointGrpcPort",
    "preferredLeaderId",
];

/// A member's settings by key, as it reports them (`getBrokerConfig`).
pub type MemberSettings = BTreeMap<String, String>;

/// The keys whose values differ, with each member's value, such as `n0 = 4194304, n2 = 1048576`. A member of another version may not know
/// a key: it is left out of the comparison.
pub fn differences(members: &[MemberSettings]) -> BTreeMap<&'static str, String> {
    // Members of earlier versions report secrets unmasked.
    let shared = |key: &&keys::Key| key.is_obeyed() && !key.is_own && !mentions_secret(key.name);
    let region = members.first().and_then(|member| member.get("regionId"));
    let differs = |key: &keys::Key| {
        let known = members
            .iter()
            .filter(|member| !PER_REGION.contains(&key.name) || member.get("regionId") == region)
            .filter_map(|member| Some((member, member.get(key.name)?)));
        let known: Vec<(&MemberSettings, &String)> = known.collect();
        let first = known.first().map(|(_, value)| *value)?;
        if known
            .iter()
            .all(|(_, value)| is_same(key.kind, first, value))
        {
            return None;
        }
        let name =
            |member: &MemberSettings| member.get("dLegerSelfId").cloned().unwrap_or_default();
        let values = known
            .iter()
            .map(|(member, value)| format!("{} = {value}", name(member)));
        let values: Vec<String> = values.collect();
        Some((key.name, values.join(", ")))
    };
    keys::KEYS
        .iter()
        .filter(shared)
        .filter_map(differs)
        .collect()
}

fn is_same(kind: Kind, one: &str, other: &str) -> bool {
    let number = properties_file::integer::<i64>;
    one == other || (kind.unit().is_some() && number(one).is_some() && number(one) == number(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_should_be_equal_is_compared() {
        let told = |id: &str, text: &str| -> MemberSettings {
            let parsed = properties_file::parse(text.as_bytes());
            let pairs = parsed.entries.into_iter().map(|e| (e.key, e.value));
            pairs
                .chain([("dLegerSelfId".to_owned(), id.to_owned())])
                .collect()
        };
        let members = [
            told(
                "n0",
                "maxMessageSize=10\nlistenPort=1\nfileReservedTime=048\nwarmMapedFileEnable=true",
            ),
            told(
                "n1",
                "maxMessageSize=10\nlistenPort=2\nfileReservedTime=48\nwarmMapedFileEnable=false\ninitAuthenticationUser=b",
            ),
            told(
                "n2",
                "maxMessageSize=20\nlistenPort=3\ninitAuthenticationUser=a",
            ),
        ];
        assert_eq!(
            differences(&members),
            BTreeMap::from([("maxMessageSize", "n0 = 10, n1 = 10, n2 = 20".to_owned())])
        );
        assert!(differences(&members[..2]).is_empty());
        assert!(differences(&[]).is_empty());
    }
}
