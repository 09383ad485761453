//! The engine against naive models of RocketMQ's two checks.

use std::net::IpAddr;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;

use super::*;
use crate::{Actions, Resource};

const NAMES: [&str; 6] = ["a", "ab", "abc", "b", "é", "%RETRY%ab"];
const ACTIONS: [(&str, Actions); 3] = [
    ("Pub", Actions::PUB),
    ("Sub", Actions::SUB),
    ("Get", Actions::GET),
];

pub(super) fn seeded() -> ProptestConfig {
    ProptestConfig {
        rng_seed: RngSeed::Fixed(5),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

fn resources() -> impl Iterator<Item = Resource<'static>> {
    let typed = |name| [Resource::Topic(name), Resource::Group(name)];
    NAMES
        .into_iter()
        .flat_map(typed)
        .chain([Resource::Cluster("a")])
}

/// Whether it is a `Default` entry, and the entry.
type Tiered = (bool, PolicyEntryInfo);

fn tiered() -> impl Strategy<Value = Tiered> {
    let name = select(vec!["*", "a", "a*", "ab", "ab*", "abc*", "b", "é*", ""]);
    let kind = select(vec!["Topic", "Group", "Cluster", "Namespace"]);
    let actions = subsequence(vec!["Pub", "Sub", "Get", "All"], 1..3);
    let sources = select(vec!["", "", "10.0.0.1", "10.0.0.0/8,10.0.0.1"]);
    let parts = (any::<(bool, bool)>(), kind, name, actions, sources);
    parts.prop_map(|((is_default, allows), kind, name, actions, sources)| {
        let resource = match name {
            "" => "*".to_owned(),
            _ => format!("{kind}:{name}"),
        };
        let decision = if allows { "Allow" } else { "Deny" };
        (
            is_default,
            entry(decision, &actions.join(","), &resource, sources),
        )
    })
}

/// ACL 2.0: filter, sort, take the first.
fn model(entries: &[Tiered], asked: &[&str], resource: Resource<'_>, ip: Option<&str>) -> bool {
    let key = resource.to_string().replace("Topic:%RETRY%", "Group:");
    let fits = |(_, entry): &&Tiered| {
        let has = |action: &str| entry.actions.iter().any(|it| it == action);
        let is_source = |ip| {
            entry
                .source_ips
                .iter()
                .any(|it| it == ip || it.contains('/'))
        };
        let prefix = entry.resource.strip_suffix('*');
        prefix.map_or(key == entry.resource, |prefix| key.starts_with(prefix))
            && (has("All") || asked.iter().any(|action| has(action)))
            && (entry.source_ips.is_empty() || ip.map_or(entry.decision == "Deny", is_source))
    };
    let rank = |(is_default, entry): &&Tiered| {
        (
            !is_default,
            !entry.resource.ends_with('*'),
            entry.resource.len(),
        )
    };
    let first = entries.iter().filter(fits).max_by_key(rank);
    first.is_some_and(|(_, entry)| entry.decision == "Allow")
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn policies_decide_as_the_model_does(
        changes in prop::collection::vec((tiered(), prop::bool::weighted(0.8)), 1..25),
    ) {
        let (mut member, mut entries) = (Member::default(), Vec::<Tiered>::new());
        member.twice(&create("u", ""));
        // Its rows follow those of the first user.
        member.twice(&create("u2", ""));
        member.twice(&put("u2", "", vec![entry("Allow", "All", "*", "")]));
        for ((is_default, entry), is_put) in changes {
            let tier = if is_default { "Default" } else { "Custom" };
            entries.retain(|old| (old.0, &old.1.resource) != (is_default, &entry.resource));
            if is_put {
                member.twice(&put("u", tier, vec![entry.clone()]));
                entries.push((is_default, entry));
            } else {
                member.twice(&Change::DeletePolicies {
                    user: "u".into(),
                    policy_type: Some(tier.into()),
                    resource: Some(entry.resource),
                });
            }
        }
        let restarted = member.restarted();
        prop_assert_eq!(restarted.rules_digest(), member.rules.rules_digest());
        prop_assert_eq!(restarted.stored["u"].bytes, member.rules.stored["u"].bytes);
        let user = member.rules.user("u").unwrap();
        for asked in [&ACTIONS[..1], &ACTIONS[1..2], &ACTIONS[1..]] {
            let names: Vec<&str> = asked.iter().map(|it| it.0).collect();
            let actions = asked.iter().fold(Actions::NONE, |all, it| all.or(it.1));
            for resource in resources() {
                for ip in [None, Some("10.0.0.1"), Some("10.0.0.2")] {
                    let source = ip.map(|ip| ip.parse::<IpAddr>().unwrap());
                    prop_assert_eq!(
                        user.allows(actions, resource, source),
                        model(&entries, &names, resource, ip),
                        "{} on {} from {:?}", actions, resource, ip
                    );
                }
            }
        }
    }

    #[test]
    fn accounts_decide_as_rocketmq_4_does_and_gain_nothing_by_migration(
        is_admin: bool,
        defaults in prop::array::uniform2(word()),
        topics in list(),
        groups in list(),
    ) {
        let items = |list: &[(&str, &str)]| -> Vec<String> {
            list.iter().map(|(name, word)| format!("'{name}={word}'")).collect()
        };
        let local = with_file(&format!(
            "accounts:\n- {{accessKey: account, secretKey: a-secret, admin: {is_admin}, \
             defaultTopicPerm: {}, defaultGroupPerm: {}, topicPerms: [{}], groupPerms: [{}]}}",
            defaults[0], defaults[1], items(&topics).join(","), items(&groups).join(",")
        ));
        let rules = Rules::new(local.clone());
        let mut member = Member::new(Local { migrate: true, ..local });
        member.twice(&Change::StoreMigrated("account".into()));
        let stored = Rules::default().with_rows(&member.tables).unwrap();
        let (account, user) = (rules.user("account").unwrap(), stored.user("account").unwrap());
        prop_assert_eq!((account.is_account(), user.is_account()), (true, false));
        prop_assert_eq!(account.key_id(), user.key_id());

        // RocketMQ keeps one map, in which a group is its retry topic.
        let retry = |group: &str| format!("%RETRY%{group}");
        let mut map: BTreeMap<String, &str> = groups.iter().map(|it| (retry(it.0), it.1)).collect();
        map.extend(topics.iter().map(|it| (it.0.to_owned(), it.1)));
        for resource in resources() {
            let allows = |user: &crate::User, actions| user.allows(actions, resource, None);
            for user in [account, user] {
                prop_assert_eq!(allows(user, Actions::DELETE), is_admin);
            }
            let key = match resource {
                Resource::Topic(name) => name.to_owned(),
                Resource::Group(name) => retry(name),
                Resource::Cluster(_) => continue,
            };
            let default = defaults[usize::from(key.starts_with("%RETRY%"))];
            let word = map.get(&key).unwrap_or(&default);
            let model = |needed| (is_admin && map.is_empty()) || word.contains(needed);
            for user in [account, user] {
                prop_assert_eq!(allows(user, Actions::PUB), model("PUB"), "{}", resource);
                prop_assert_eq!(allows(user, Actions::SUB), model("SUB"), "{}", resource);
            }
            // For a user, `Get` reads messages too.
            prop_assert_eq!(allows(user, Actions::SUB.or(Actions::GET)), model("SUB"));
        }
    }
}

fn word() -> impl Strategy<Value = &'static str> {
    select(vec![
        "PUB", "SUB", "PUB|SUB", "SUB|PUB", "DENY", "ANY", "pub",
    ])
}

fn list() -> impl Strategy<Value = Vec<(&'static str, &'static str)>> {
    let name = select(vec!["a", "ab", "a*", "*", "%RETRY%ab", "%RETRY%a"]);
    prop::collection::vec((name, word()), 0..4)
}
