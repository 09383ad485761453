//! The second listener, and the addresses that it tells.

use super::*;

/// Another process may take a free port before the nameserver binds it.
fn start_with_two_ports() -> (Fixture, String) {
    let mut ns = start("");
    for _ in 0..20 {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
        let (address, directory) = (free.unwrap(), ns.folder.path().display());
        let text = format!(
            "bindAddress=127.0.0.1\nlistenPort=0\nalternateListenPort={}\n\
             kvConfigPath={directory}/second.json\n",
            address.port()
        );
        if let Ok(server) = NameServer::start(Config::from_properties(text.as_bytes()).0) {
            ns.server = server;
            return (ns, address.to_string());
        }
    }
    panic!("the nameserver does not start with two ports");
}

#[tokio::test]
async fn each_port_tells_its_own_addresses_through_a_failover() {
    let (ns, second) = start_with_two_ports();
    let first = ns.server.local_addr().to_string();
    let fields = [
        ("topic", "orders"),
        ("clusterName", "c"),
        ("brokerName", "b"),
    ];
    let body = async |at: &str, code| {
        let response = ns.client.invoke(at, command(code, &fields), SOON).await;
        String::from_utf8(response.unwrap().body.to_bytes().to_vec()).unwrap()
    };
    ns.register(&ns.client, "without:9", "9", 1).await;
    for (term, at) in [(1, &first), (2, &second)] {
        let (main, other) = (format!("main:{term}"), format!("other:{term}"));
        let leader = registration(&main, "0", term).with_field("alternateAddr", other.as_str());
        ns.client.invoke(at, leader, SOON).await.unwrap();
        for code in [
            code::GET_ROUTEINFO_BY_TOPIC,
            code::GET_BROKER_CLUSTER_INFO,
            code::GET_BROKER_MEMBER_GROUP,
            code::GET_SYSTEM_TOPIC_LIST_FROM_NS,
        ] {
            let usual = body(&first, code).await;
            assert!(
                usual.contains(&main) && !usual.contains("other:"),
                "{usual}"
            );
            assert_eq!(body(&second, code).await, usual.replace(&main, &other));
        }
    }
}
