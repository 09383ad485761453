//! The broker groups that a nameserver remembers.

use raftmq_proto::absent::Listing;

use super::*;

const NAMESPACE: (&str, &str) = ("namespace", "KNOWN_BROKER_GROUPS");
const ENTRY: [(&str, &str); 2] = [NAMESPACE, ("key", "b")];

async fn cluster_of_b(ns: &Fixture) -> Option<String> {
    let response = ns.ask(code::GET_KV_CONFIG, &ENTRY).await;
    response.ext_fields.get("value").map(str::to_owned)
}

async fn register_and_wait(ns: &Fixture) {
    ns.register(&ns.client, "a:1", "0", 1).await;
    let saved = async {
        while cluster_of_b(ns).await.is_none() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(SOON, saved).await.unwrap();
}

#[tokio::test]
async fn a_group_outlives_its_members_and_a_restart_but_has_no_route() {
    let mut ns = start("");
    register_and_wait(&ns).await;
    ns.ask_by(&ns.client, unregistration("a:1", "0")).await;
    for _ in 0..2 {
        assert_eq!(cluster_of_b(&ns).await.as_deref(), Some("c"));
        let info = ns.ask(code::GET_BROKER_CLUSTER_INFO, &[]).await.body;
        let info = ClusterInfo::from_json(&info.to_bytes()).unwrap();
        assert!(info.broker_addr_table.is_empty() && info.cluster_addr_table.is_empty());
        assert!(ns.route("orders").await.is_none());
        ns.server = start_in(ns.folder.path(), "");
    }
}

#[tokio::test]
async fn only_an_absent_group_is_forgotten_and_it_can_come_back() {
    let ns = start("");
    register_and_wait(&ns).await;
    let rejection = ns.ask(code::DELETE_KV_CONFIG, &ENTRY).await;
    assert!(rejection.remark.unwrap().contains("b is registered"));
    assert!(cluster_of_b(&ns).await.is_some());
    ns.ask_by(&ns.client, unregistration("a:1", "0")).await;
    let response = ns.ask(code::DELETE_KV_CONFIG, &ENTRY).await;
    assert_eq!(response.code, response::SUCCESS);
    assert_eq!(cluster_of_b(&ns).await, None);
    register_and_wait(&ns).await;
}

#[tokio::test]
async fn a_former_name_of_a_registered_log_is_forgotten() {
    let ns = start("");
    register_and_wait(&ns).await;
    let binding = [
        ("namespace", "BROKER_LOG_ID"),
        ("key", "b"),
        ("value", "0a"),
    ];
    ns.ask(code::PUT_KV_CONFIG, &binding).await;
    // Returns once the group is saved, and so is whatever its registration has caused.
    let register = async |name: &str, log_id: &str| {
        let mut request = registration(&format!("{name}:1"), "0", 1).with_field("logId", log_id);
        request.ext_fields.insert("brokerName", name);
        ns.ask_by(&ns.client, request).await;
        let entry = [NAMESPACE, ("key", name)];
        while ns.ask(code::GET_KV_CONFIG, &entry).await.code != response::SUCCESS {}
    };
    let steps = async {
        register("copy", "0a").await;
        ns.ask_by(&ns.client, unregistration("a:1", "0")).await;
        register("other", "0b").await;
        assert!(cluster_of_b(&ns).await.is_some());
        register("renamed", "0a").await;
        while cluster_of_b(&ns).await.is_some() {}
    };
    tokio::time::timeout(SOON, steps).await.unwrap();
}

#[tokio::test]
async fn a_listing_tells_whether_an_absent_group_has_the_topic() {
    let listed = async |ns: &Fixture, topic: &str| {
        let response = ns.ask_by(&ns.client, Listing::request(topic)).await;
        let Listing { route, absent } = Listing::of([response]).unwrap();
        let absent = absent.get("b").map(|it| (it.is_known, it.queues.is_some()));
        (route.queue_datas.len(), absent)
    };
    let mut ns = start("");
    register_and_wait(&ns).await;
    assert_eq!(listed(&ns, "orders").await, (1, None));
    ns.ask_by(&ns.client, unregistration("a:1", "0")).await;
    assert_eq!(listed(&ns, "orders").await, (0, Some((true, true))));
    assert_eq!(listed(&ns, "elsewhere").await, (0, Some((true, false))));
    ns.server = start_in(ns.folder.path(), "");
    assert_eq!(listed(&ns, "orders").await, (0, Some((false, false))));
    ns.ask(code::DELETE_KV_CONFIG, &ENTRY).await;
    assert_eq!(listed(&ns, "orders").await, (0, None));
}
