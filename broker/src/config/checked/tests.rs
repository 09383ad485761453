use super::*;

const STOCK: &str = "brokerClusterName = RaftCluster\nbrokerName=RaftNode00\nlistenPort=30911\n\
    namesrvAddr=127.0.0.1:9876\nstorePathRootDir=/tmp/rmqstore/node00\n\
    storePathCommitLog=/tmp/rmqstore/node00/commitlog\nenableDLegerCommitLog=true\ndLegerGroup=RaftNode00\n\
    dLegerPeers=n0-127.0.0.1:40911;n1-127.0.0.1:40912;n2-127.0.0.1:40913\ndLegerSelfId=n0\n\
    sendMessageThreadPoolNums=16\n";

fn config(text: &str) -> Result<Config, ConfigError> {
    read(
        text.as_bytes(),
        &[],
        &Environment {
            home: Some("/home/x".into()),
            ..Environment::default()
        },
    )
}

#[test]
fn stock_dledger_file_reads_without_a_warning() {
    let config = config(STOCK).unwrap();
    assert_eq!(config.values.warnings, Vec::<String>::new());
    assert_eq!(config.group.name, "RaftNode00");
    assert_eq!(config.group.peers.len(), 3);
    assert_eq!(config.node.raft.bind, "0.0.0.0:40911".parse().unwrap());
    assert_eq!(config.node.store.flush, FlushMode::Sync);
    assert_eq!(config.node.advertised.get().address(), "127.0.0.1:30911");
    assert_eq!(config.node.advertised.get().ha_address(), "127.0.0.1:30912");
    assert_eq!(config.node.send.get().body_max, 4_194_304);
    assert_eq!(config.node.raft.scrub_rate, 20 << 20);
    assert_eq!(config.node.raft.flush_stall_max, Duration::from_secs(5));
    assert_eq!(config.node.raft.seed_rate_max, 100 << 20);
}

#[test]
fn plain_file_makes_a_group_of_one_and_says_so() {
    let config = config("brokerName=b\nflushDiskType=ASYNC_FLUSH\n").unwrap();
    assert_eq!(config.group.peers.len(), 1);
    assert_eq!(config.node.self_id, 0);
    assert_eq!(config.node.store.root, PathBuf::from("/home/x/store"));
    let text = config.values.warnings.join("\n");
    for part in [
        "single-member group",
        "namesrvAddr is not set",
        "acknowledged before it is flushed",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
}

#[test]
fn names_and_ids_are_taken_as_by_rocketmq() {
    let group = config(&format!("{STOCK}brokerName=broker.a\ndLegerSelfId=b0\n")).unwrap();
    assert_eq!(group.group.broker_name, "broker.a");
    assert_eq!(group.node.self_id, 0);
    let host = Environment {
        host_name: Some("node1.example.com".to_owned()),
        ..Environment::default()
    };
    let named = read(b"", &[], &host).unwrap();
    assert_eq!(named.group.broker_name, "node1.example.com");
}

/// Confs for RocketMQ's replication from a master to slaves.
#[test]
fn a_slave_is_refused_with_the_lines_of_a_member_and_a_master_is_a_group_of_one() {
    let slave = "brokerName=broker-a\nbrokerId=1\nbrokerRole=SLAVE\nflushDiskType=ASYNC_FLUSH\n";
    let error = config(slave).unwrap_err().to_string();
    assert!(
        error.starts_with("line 3: configuration key brokerRole = 'SLAVE'"),
        "{error}"
    );
    for line in [
        "enableDLegerCommitLog=true",
        "dLegerGroup=broker-a",
        "dLegerSelfId=n1",
    ] {
        assert!(error.lines().any(|said| said == line), "{line} in {error}");
    }
    let master = config("brokerName=broker-a\nbrokerId=0\nbrokerRole=SYNC_MASTER\n").unwrap();
    assert_eq!(master.group.peers.len(), 1);
    assert!(
        master
            .values
            .warnings
            .join("\n")
            .contains("single-member group")
    );
    // Confs of RocketMQ's DLedger members have a `brokerRole` too. It has no effect.
    assert!(config(&format!("{STOCK}brokerRole=slave\n")).is_ok());
}

#[test]
fn refuses_what_would_make_a_member_unsafe() {
    for (change, parts) in [
        ("dLegerSelfId=n7\n", ["dLegerSelfId = 'n7'", "n0, n1, n2"]),
        ("dLegerSelfId=node-1\n", ["dLegerSelfId = 'node-1'", "n0"]),
        (
            "dLegerPeers=n0-a:1;n0-b:2\n",
            ["dLegerPeers", "occurs twice"],
        ),
        (
            "dLegerPeers=n0-a:1;n1-a:1\n",
            ["dLegerPeers", "share one address"],
        ),
        ("listenPort=40911\n", ["listenPort = '40911'", "collide"]),
        ("listenPort=40913\n", ["listenPort = '40913'", "collide"]),
        ("listenPort=0\n", ["listenPort = '0'", "3 to 65534"]),
        (
            "flushDiskType=FSYNC\n",
            ["flushDiskType = 'FSYNC'", "SYNC_FLUSH or ASYNC_FLUSH"],
        ),
        (
            "namesrvAddr=127.0.0.1\n",
            ["namesrvAddr = '127.0.0.1'", "host:port"],
        ),
        ("brokerName=a:b\n", ["brokerName = 'a:b'", "without , :"]),
        (
            "brokerRole=MASTER\n",
            ["brokerRole = 'MASTER'", "SYNC_MASTER"],
        ),
        (
            "storePathCommitLog=/a/log,/b/log\n",
            ["storePathCommitLog = '/a/log,/b/log'", "one directory"],
        ),
        ("aclEnable=TRUE\n", ["aclEnable = 'true'", "ROCKETMQ_HOME"]),
        (
            "raftElectionTimeoutMinMs=150\n",
            ["raftElectionTimeoutMinMs = '150'", "three times"],
        ),
        (
            "mappedFileSizeCommitLog=1000000\n",
            ["mappedFileSizeCommitLog = '1000000'", "maxMessageSize"],
        ),
        ("bindAddress=here\n", ["bindAddress = 'here'", "IP address"]),
        (
            "leaderEndpoint=127.0.0.1\n",
            ["leaderEndpoint = '127.0.0.1'", "host:port"],
        ),
        (
            "leaderEndpoint=0.0.0.0:30901\n",
            ["leaderEndpoint = '0.0.0.0:30901'", "can connect to"],
        ),
        (
            "leaderEndpoint=a:70000\n",
            ["leaderEndpoint = 'a:70000'", "3 to 65535"],
        ),
        (
            "leaderEndpoint=10.0.0.9:30911\n",
            ["leaderEndpoint = '10.0.0.9:30911'", "listenPort = 30911"],
        ),
        (
            "leaderEndpoint=a:30913\n",
            ["leaderEndpoint = 'a:30913'", "nor 30911 (two below)"],
        ),
        (
            "leaderEndpoint=a:1000\nleaderEndpointBindAddress=eth0\n",
            ["leaderEndpointBindAddress = 'eth0'", "IP address"],
        ),
    ] {
        let error = config(&format!("{STOCK}{change}"))
            .expect_err(change)
            .to_string();
        assert!(
            parts.iter().all(|part| error.contains(part)),
            "{change}: {error}"
        );
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn the_leader_endpoint_is_bound_where_the_client_ports_are_unless_it_says_otherwise() {
    let endpoint = |more: &str| config(&format!("{STOCK}{more}")).unwrap().node.endpoint;
    assert_eq!(endpoint(""), None);
    let service = endpoint("leaderEndpoint=raftmq-leader.prod:10900\n").unwrap();
    assert_eq!(service.address(), "raftmq-leader.prod:10900");
    assert_eq!(service.bind, IpAddr::from([0, 0, 0, 0]));
    let six = endpoint("leaderEndpoint=[fd00::9]:10900\nleaderEndpointBindAddress=fd00::9\n");
    let six = six.unwrap();
    assert_eq!(six.address(), "[fd00::9]:10900");
    assert_eq!(six.bind, IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 9]));
}

#[test]
fn command_line_beats_file_and_file_beats_environment() {
    let environment = Environment {
        namesrv_addr: Some("e:1".into()),
        ..Environment::default()
    };
    let addresses = |file: &str, option: Option<&str>| {
        let setting = |value: &str| ("namesrvAddr".to_owned(), value.to_owned());
        let settings: Vec<_> = option.map(setting).into_iter().collect();
        read(file.as_bytes(), &settings, &environment)
            .unwrap()
            .node
            .nameservers
            .addresses
    };
    assert_eq!(addresses("namesrvAddr=f:1;g:2\n", Some("o:1")), ["o:1"]);
    assert_eq!(addresses("namesrvAddr=f:1; g:2;\n", None), ["f:1", "g:2"]);
    assert_eq!(addresses("", None), ["e:1"]);
    // Docker's env files keep the quotes around a value.
    let quoted = Environment {
        namesrv_addr: Some("\"e:1;f:1\"".into()),
        ..Environment::default()
    };
    let node = read(b"", &[], &quoted).unwrap().node;
    assert_eq!(node.nameservers.addresses, ["e:1", "f:1"]);
}

/// Taken for one address, a list would be an address that no member ever reaches.
#[test]
fn nameservers_are_told_apart_however_they_are_separated() {
    let wanted = ["10.0.0.1:9876", "10.0.0.2:9876"];
    for list in [
        "10.0.0.1:9876;10.0.0.2:9876",
        "10.0.0.1:9876,10.0.0.2:9876",
        "10.0.0.1:9876, 10.0.0.2:9876",
        "10.0.0.1:9876 10.0.0.2:9876",
        "10.0.0.1:9876\u{ff1b}10.0.0.2:9876",
        "10.0.0.1:9876\u{ff0c}10.0.0.2:9876",
    ] {
        let config = config(&format!("namesrvAddr={list}\n")).unwrap();
        assert_eq!(config.node.nameservers.addresses, wanted, "{list}");
    }
}

/// Templates leave keys without a value, and RocketMQ's own list of settings has an empty `metricsPromExporterHost`.
#[test]
fn a_key_without_a_value_has_its_default() {
    let text = "brokerClusterName=\nmetricsPromExporterHost=\nbindAddress=\n";
    let config = config(text).unwrap();
    assert_eq!(config.group.cluster, "DefaultCluster");
    let metrics = config.node.metrics.unwrap();
    assert_eq!(metrics.address, "127.0.0.1:5557".parse().unwrap());
    assert_eq!(config.node.listen.bind, IpAddr::from([0, 0, 0, 0]));
}

#[test]
fn metrics_that_a_config_asks_for_are_reachable_from_outside() {
    for (text, expected) in [
        ("metricsExporterType=PROM", "0.0.0.0:5557"),
        (
            "metricsExporterType=PROM\nmetricsPromExporterHost=",
            "0.0.0.0:5557",
        ),
        (
            "metricsExporterType=PROM\nbindAddress=10.0.0.1",
            "10.0.0.1:5557",
        ),
        (
            "metricsExporterType=PROM\nmetricsPromExporterHost=localhost",
            "127.0.0.1:5557",
        ),
    ] {
        let metrics = config(text).unwrap().node.metrics.unwrap();
        assert_eq!(metrics.address.to_string(), expected, "{text}");
    }
}

#[test]
fn a_store_without_a_configured_name_opens_under_another_host_name() {
    let dir = tempfile::tempdir().unwrap();
    let open = |host: &str, more: &str| {
        let environment = Environment {
            host_name: Some(host.to_owned()),
            ..Environment::default()
        };
        let root = dir.path().display();
        let text = format!("storePathRootDir={root}\nmappedFileSizeCommitLog=16777216\n{more}");
        let config = read(text.as_bytes(), &[], &environment).unwrap();
        let options = crate::member::options::store_options(&config.group, &config.node);
        raftmq_store::Store::open(options).map(|_| config.group.broker_name)
    };
    assert_eq!(open("first", "").unwrap(), "first");
    assert_eq!(open("second", "").unwrap(), "second");
    let error = open("second", "brokerName=b").unwrap_err().to_string();
    assert!(error.contains("set dLegerGroup=first"), "{error}");
}

/// A machine that has no default route, or is still starting, does not know its address. Its clients would be told 127.0.0.1.
#[test]
fn a_member_that_does_not_know_its_address_has_that_of_its_group() {
    let peers = STOCK.replace("n0-127.0.0.1:40911", "n0-10.0.0.1:40911");
    let member = config(&peers).unwrap();
    assert_eq!(member.node.advertised.get().address(), "10.0.0.1:30911");
    let known = Environment {
        address: Some(IpAddr::from([10, 0, 0, 9])),
        ..Environment::default()
    };
    let member = read(peers.as_bytes(), &[], &known).unwrap();
    assert_eq!(member.node.advertised.get().address(), "10.0.0.9:30911");
}

#[test]
fn an_address_that_clients_cannot_use_is_named() {
    for (text, part) in [
        ("brokerIP1=0.0.0.0\n", "brokerIP1 = '0.0.0.0'"),
        ("", "brokerIP1 is not set"),
    ] {
        let warnings = config(text).unwrap().values.warnings.join("\n");
        assert!(warnings.contains(part), "{part} in {warnings}");
    }
}

#[test]
fn a_folder_may_be_below_the_home_of_the_user() {
    for home in ["~", "$HOME", "${HOME}"] {
        let text = format!("storePathRootDir={home}/store\nlogDir={home}/logs\n");
        let node = config(&text).unwrap().node;
        assert_eq!(node.store.root, PathBuf::from("/home/x/store"));
        assert_eq!(
            node.store.commit_log,
            PathBuf::from("/home/x/store/commitlog")
        );
        assert_eq!(node.logging.dir, Some("/home/x/logs".into()));
    }
}

#[test]
fn controller_mode_is_rejected_with_migration_steps_that_work() {
    let conf = "brokerName=b\nbrokerIP1=127.0.0.1\nenableControllerMode=true\n";
    let error = config(conf).unwrap_err().to_string();
    let (reason, lines) = error.split_once('\n').unwrap();
    assert!(reason.contains("enableControllerMode"), "{error}");
    let migrated = config(&format!("{conf}{lines}")).unwrap();
    assert_eq!(migrated.group.peers.len(), 3);
}
