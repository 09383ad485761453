use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::frame::LanguageCode;
use crate::message::compression::{compress_zlib, decompress_zlib};

fn text(json: &[u8]) -> &str {
    std::str::from_utf8(json).unwrap()
}

fn route() -> TopicRouteData {
    TopicRouteData {
        broker_datas: vec![BrokerData {
            broker_addrs: BTreeMap::from([
                (0, "1.1.1.1:10911".into()),
                (1, "1.1.1.2:10911".into()),
            ]),
            broker_name: "B".into(),
            cluster: "C".into(),
            ..BrokerData::default()
        }],
        queue_datas: vec![QueueData {
            broker_name: "B".into(),
            perm: 6,
            read_queue_nums: 4,
            topic_sys_flag: 0,
            write_queue_nums: 4,
        }],
        ..TopicRouteData::default()
    }
}

#[test]
fn golden_route() {
    let json = r#"{"brokerDatas":[{"brokerAddrs":{"0":"1.1.1.1:10911","1":"1.1.1.2:10911"},"brokerName":"B","cluster":"C","enableActingMaster":false}],"filterServerTable":{},"queueDatas":[{"brokerName":"B","perm":6,"readQueueNums":4,"topicSysFlag":0,"writeQueueNums":4}]}"#;
    assert_eq!(text(&route().to_json()), json);
    assert_eq!(TopicRouteData::from_json(json.as_bytes()), Ok(route()));
    let legacy = json.replace("\"0\":", "0:").replace("\"1\":", "1:");
    assert_eq!(TopicRouteData::from_json(legacy.as_bytes()), Ok(route()));
    assert_eq!(
        text(&TopicRouteData::default().to_json()),
        r#"{"brokerDatas":[],"filterServerTable":{},"queueDatas":[]}"#
    );
}

#[test]
fn maps_by_queue_have_objects_as_keys() {
    let offset = OffsetWrapper {
        broker_offset: 10,
        consumer_offset: 7,
        ..Default::default()
    };
    let stats = ConsumeStats {
        consume_tps: 0.0,
        offset_table: BTreeMap::from([(MessageQueue::new("T", "b", 0), offset)]),
    };
    let json = r#"{"consumeTps":0.0,"offsetTable":{{"brokerName":"b","queueId":0,"topic":"T"}:{"brokerOffset":10,"consumerOffset":7,"lastTimestamp":0,"pullOffset":0}}}"#;
    assert_eq!(text(&stats.to_json()), json);
    assert_eq!(ConsumeStats::from_json(json.as_bytes()), Ok(stats.clone()));
    // The form that fastjson 1.2.69 and later also read: the key as JSON inside a string.
    let quoted = json.replace(
        r#"{"brokerName":"b","queueId":0,"topic":"T"}"#,
        r#""{\"brokerName\":\"b\",\"queueId\":0,\"topic\":\"T\"}""#,
    );
    assert_eq!(ConsumeStats::from_json(quoted.as_bytes()), Ok(stats));
}

#[test]
fn nested_queue_maps_are_read_and_written() {
    let table = BTreeMap::from([(MessageQueue::new("T", "b", 3), 9)]);
    let body = GetConsumerStatusBody {
        consumer_table: BTreeMap::from([("c@1".into(), table.clone())]),
        message_queue_table: table,
    };
    let json = r#"{"consumerTable":{"c@1":{{"brokerName":"b","queueId":3,"topic":"T"}:9}},"messageQueueTable":{{"brokerName":"b","queueId":3,"topic":"T"}:9}}"#;
    assert_eq!(text(&body.to_json()), json);
    assert_eq!(GetConsumerStatusBody::from_json(json.as_bytes()), Ok(body));
}

#[test]
fn references_are_refused() {
    for json in [
        r#"{"consumeTps":1.0,"offsetTable":{{"topic":"T"}:{"$ref":"$.a"}}}"#,
        r#"{"offsetTable":{{"$ref":"$.a"}:{"brokerOffset":1}}}"#,
        r#"{"offsetTable":{{"topic":"T"}:{$ref:"$.a"}}}"#,
        r#"{"$ref":"$"}"#,
    ] {
        let error = ConsumeStats::from_json(json.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("$ref"), "{json}: {error}");
    }
    // In the text of a value, `$ref` has no meaning.
    let table = KvTable::from_json(br#"{"table":{"a":"\"$ref\""}}"#).unwrap();
    assert_eq!(table.table["a"], "\"$ref\"");
}

/// A heartbeat as the Java client 5.3.3 writes it, shortened to one consumer.
#[test]
fn java_heartbeat() {
    let json = r#"{"clientID":"10.0.0.1@1#2","consumerDataSet":[{"consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET","consumeType":"CONSUME_PASSIVELY","groupName":"g","messageModel":"CLUSTERING","subscriptionDataSet":[{"classFilterMode":false,"codeSet":[2598919],"expressionType":"TAG","subString":"TagA","subVersion":1700000000000,"tagsSet":["TagA"],"topic":"T"}],"unitMode":false}],"heartbeatFingerprint":0,"producerDataSet":[{"groupName":"CLIENT_INNER_PRODUCER"}],"withoutSub":false}"#;
    let heartbeat = HeartbeatData::from_json(json.as_bytes()).unwrap();
    let subscription = SubscriptionData::of_tags("T", "TagA", 1_700_000_000_000).unwrap();
    let consumer = &heartbeat.consumer_data_set[0];
    assert_eq!(consumer.subscription_data_set, [subscription]);
    assert_eq!(
        consumer.consume_from_where,
        ConsumeFromWhere::ConsumeFromFirstOffset
    );
    assert_eq!(heartbeat.client_id, "10.0.0.1@1#2");
    assert_eq!(text(&heartbeat.to_json()), json);
}

/// C++ and Python consumers without a saved offset have -1, and print it without a sign.
#[test]
fn a_cpp_consumer_tells_about_a_queue_without_an_offset() {
    let json = r#"{"mqTable":{{
   "brokerName" : "b",
   "queueId" : 0,
   "topic" : "T"
}:{
   "cachedMsgCount" : 0,
   "cachedMsgMaxOffset" : "0",
   "commitOffset" : "18446744073709551615",
   "locked" : false
}
},"jstack":"","properties":{"PROP_CONSUME_ORDERLY":"false"},"subscriptionSet":[{"subString":"*","subVersion":"17","topic":"T"}]}
"#;
    let info = ConsumerRunningInfo::from_json(json.as_bytes()).unwrap();
    let queue = &info.mq_table[&MessageQueue::new("T", "b", 0)];
    assert_eq!(queue.commit_offset, -1);
    assert_eq!(queue.cached_msg_max_offset, 0);
}

/// A consumer beyond the number of queues has none, and C++ leaves out the brace that opens its empty table.
#[test]
fn a_cpp_consumer_without_a_queue_is_read() {
    let json = r#"{"mqTable":},"jstack":"","properties":{"PROP_CONSUME_ORDERLY":"false"}}"#;
    let info = ConsumerRunningInfo::from_json(json.as_bytes()).unwrap();
    assert!(info.mq_table.is_empty());
    assert_eq!(info.properties["PROP_CONSUME_ORDERLY"], "false");
    for cut_off in [r#"{"mqTable":}"#, r#"{"mqTable":"#, r#"{"mqTable":,}"#] {
        assert!(ConsumerRunningInfo::from_json(cut_off.as_bytes()).is_err());
    }
}

/// What other clients do: enums and hashes as other types, sets that are null, members missing.
#[test]
fn heartbeats_of_other_clients() {
    let cpp = r#"{"clientID":"c","consumerDataSet":[{"consumeFromWhere":4,"consumeType":0,"groupName":"g","messageModel":0,"subscriptionDataSet":[{"codeSet":["97"],"subString":"a","subVersion":"17","tagsSet":["a"],"topic":"T"}]}]}"#;
    let heartbeat = HeartbeatData::from_json(cpp.as_bytes()).unwrap();
    let consumer = &heartbeat.consumer_data_set[0];
    assert_eq!(
        consumer.consume_from_where,
        ConsumeFromWhere::ConsumeFromFirstOffset
    );
    assert_eq!(consumer.consume_type, ConsumeType::ConsumeActively);
    assert_eq!(consumer.message_model, MessageModel::Broadcasting);
    let expected = SubscriptionData::of_tags("T", "a", 17).unwrap();
    assert_eq!(consumer.subscription_data_set, [expected]);
    assert!(consumer.subscription_data_set[0].is_tag_type());

    let go = r#"{"clientID":"c","producerDataSet":[{"groupName":"p"}],"consumerDataSet":null}"#;
    let heartbeat = HeartbeatData::from_json(go.as_bytes()).unwrap();
    assert!(heartbeat.consumer_data_set.is_empty());
    assert_eq!(heartbeat.producer_data_set[0].group_name, "p");

    let odd = br#"{"consumerDataSet":[{"consumeType":"CONSUME_TELEPATHICALLY"}]}"#;
    let heartbeat = HeartbeatData::from_json(odd).unwrap();
    assert_eq!(
        heartbeat.consumer_data_set[0].consume_type,
        ConsumeType::ConsumePassively
    );
}

#[test]
fn defaults_are_javas() {
    let topic = TopicConfig::from_json(br#"{"topicName":"T"}"#).unwrap();
    assert_eq!(
        (topic.read_queue_nums, topic.write_queue_nums, topic.perm),
        (16, 16, 6)
    );
    assert_eq!(
        text(&TopicConfig::new("T", 4, 6).to_json()),
        r#"{"attributes":{},"order":false,"perm":6,"readQueueNums":4,"topicFilterType":"SINGLE_TAG","topicName":"T","topicSysFlag":0,"writeQueueNums":4}"#
    );
    let group = SubscriptionGroupConfig::from_json(br#"{"groupName":"g","retryMaxTimes":3}"#);
    let expected = SubscriptionGroupConfig {
        retry_max_times: 3,
        ..SubscriptionGroupConfig::new("g")
    };
    assert_eq!(group, Ok(expected));
    let result = ConsumeMessageDirectlyResult::from_json(br#"{"consumeResult":"CR_LATER"}"#);
    assert_eq!(result.unwrap().consume_result, CmResult::Later);
}

#[test]
fn integer_keys_are_quoted_and_read_unquoted() {
    let body = ConsumerOffsetSerializeWrapper {
        offset_table: BTreeMap::from([("T@g".into(), BTreeMap::from([(0, 5), (-1, 6)]))]),
        ..ConsumerOffsetSerializeWrapper::default()
    };
    let json = r#"{"dataVersion":{"counter":0,"stateVersion":0,"timestamp":0},"offsetTable":{"T@g":{"-1":6,"0":5}}}"#;
    assert_eq!(text(&body.to_json()), json);
    let unquoted = json.replace("\"0\":", "0:").replace("\"-1\":", "-1:");
    assert_eq!(
        ConsumerOffsetSerializeWrapper::from_json(unquoted.as_bytes()),
        Ok(body)
    );
}

#[test]
fn topic_with_mapping_is_flat() {
    let body = TopicConfigAndQueueMapping {
        topic_config: TopicConfig::new("T", 4, 6),
        mapping_detail: None,
    };
    let json = body.to_json();
    assert_eq!(json, body.topic_config.to_json());
    assert_eq!(TopicConfigAndQueueMapping::from_json(&json), Ok(body));
}

#[test]
fn connections_name_their_language() {
    let connection = Connection {
        language: LanguageCode::GO,
        ..Connection::default()
    };
    let json = text(&connection.to_json()).to_owned();
    assert!(json.contains(r#""language":"GO""#), "{json}");
    assert_eq!(Connection::from_json(json.as_bytes()), Ok(connection));
}

fn registration() -> RegisterBrokerBody {
    let mut body = RegisterBrokerBody::default();
    let wrapper = &mut body.topic_config_serialize_wrapper;
    wrapper.data_version = DataVersion {
        counter: 3,
        state_version: 2,
        timestamp: 1,
    };
    let mut topic = TopicConfig::new("T", 8, 7);
    topic
        .attributes
        .insert("+message.type".into(), "with blank".into());
    wrapper.topic_config_table.insert("T".into(), topic);
    wrapper
        .topic_config_table
        .insert("U".into(), TopicConfig::new("U", 1, 6));
    wrapper.topic_queue_mapping_info_map = Some(BTreeMap::new());
    body
}

#[test]
fn registrations_in_both_forms() {
    let body = registration();
    assert_eq!(
        RegisterBrokerBody::decode(&body.to_json(), false, 479).unwrap(),
        body
    );
    let compressed = body.encode_compressed();
    assert_eq!(
        RegisterBrokerBody::decode(&compressed, true, 479).unwrap(),
        body
    );
    // Brokers before 5.0 stop before the static topics and the topics' attributes.
    let unpacked = decompress_zlib(&compressed, 10_000).unwrap();
    let old = compress_zlib(&unpacked[..unpacked.len() - 4], 9);
    let read = RegisterBrokerBody::decode(&old, true, 409).unwrap();
    assert_eq!(
        read.topic_config_serialize_wrapper
            .topic_queue_mapping_info_map,
        None
    );
    let error = RegisterBrokerBody::decode(&old, true, 479).unwrap_err();
    assert_eq!(error, RegisterBodyError::Truncated("static topic count"));
}

#[test]
fn old_topic_lines_are_read() {
    let version = br#"{"counter":1,"timestamp":2}"#;
    let part = |bytes: &[u8]| {
        [
            &u32::try_from(bytes.len()).unwrap().to_be_bytes()[..],
            bytes,
        ]
        .concat()
    };
    let with = |line: &[u8]| {
        let all = [
            part(version),
            1u32.to_be_bytes().to_vec(),
            part(line),
            part(b"[]"),
        ]
        .concat();
        RegisterBrokerBody::decode(&compress_zlib(&all, 1), true, 401)
    };
    let read = with(b"T 8 4 6 SINGLE_TAG")
        .unwrap()
        .topic_config_serialize_wrapper;
    let topic = &read.topic_config_table["T"];
    assert_eq!(
        (topic.read_queue_nums, topic.write_queue_nums, topic.perm),
        (8, 4, 6)
    );
    assert_eq!(
        with(b"T 8 4 6 SINGLE_TAG ")
            .unwrap()
            .topic_config_serialize_wrapper,
        read
    );
    for bad in [&b"T 8 4"[..], b"T x 4 6 SINGLE_TAG", b"T 8 4 6 ODD", b""] {
        assert!(matches!(with(bad), Err(RegisterBodyError::TopicLine(_))));
    }
}

prop_compose! {
    fn queue()(topic in "\\PC{0,8}", broker in ".{0,8}", id in any::<i32>()) -> MessageQueue {
        MessageQueue::new(topic, broker, id)
    }
}

proptest! {
    #[test]
    fn queue_maps_round_trip(table in prop::collection::btree_map(queue(), any::<i64>(), 0..6)) {
        let body = ResetOffsetBody { offset_table: table };
        prop_assert_eq!(ResetOffsetBody::from_json(&body.to_json()), Ok(body));
    }

    #[test]
    fn subscriptions_round_trip(tags in prop::collection::btree_set(".{0,8}", 0..4), codes in prop::collection::btree_set(any::<i32>(), 0..4), sub_string in ".{0,12}", sub_version in any::<i64>()) {
        let subscription = SubscriptionData { tags_set: tags, code_set: codes, sub_string, sub_version, ..SubscriptionData::default() };
        let json = subscription.to_json();
        prop_assert_eq!(SubscriptionData::from_json(&json), Ok(subscription.clone()));
        // Bodies without queue maps are standard JSON.
        let standard: SubscriptionData = serde_json::from_slice(&json).unwrap();
        prop_assert_eq!(standard, subscription);
    }

    #[test]
    fn registrations_round_trip(names in prop::collection::btree_set("[a-zA-Z0-9_%-]{1,12}", 0..6), queues in any::<i32>(), attribute in ".{0,12}") {
        let mut body = RegisterBrokerBody::default();
        body.topic_config_serialize_wrapper.topic_queue_mapping_info_map = Some(BTreeMap::new());
        for name in names {
            let mut topic = TopicConfig::new(name.clone(), queues, 6);
            topic.order = name.len() % 2 == 0;
            topic.attributes.insert("a b".into(), attribute.clone());
            body.topic_config_serialize_wrapper.topic_config_table.insert(name, topic);
        }
        prop_assert_eq!(RegisterBrokerBody::decode(&body.encode_compressed(), true, 479), Ok(body.clone()));
        prop_assert_eq!(RegisterBrokerBody::decode(&body.to_json(), false, 479), Ok(body));
    }

    #[test]
    fn any_bytes_are_read_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..100), json in "[{}\\[\\]:,\"'a0$\\\\u n-]{0,40}") {
        for bytes in [&bytes[..], json.as_bytes()] {
            drop(HeartbeatData::from_json(bytes));
            drop(ConsumeStats::from_json(bytes));
            drop(GetConsumerStatusBody::from_json(bytes));
            drop(RegisterBrokerBody::decode(bytes, false, 479));
            drop(RegisterBrokerBody::decode(bytes, true, 479));
            drop(RegisterBrokerBody::decode(&compress_zlib(bytes, 1), true, 479));
        }
    }

    #[test]
    fn mutated_bodies_are_read_without_panic(at in any::<prop::sample::Index>(), byte in any::<u8>(), table in prop::collection::btree_map(queue(), any::<i64>(), 0..4)) {
        let body = GetConsumerStatusBody { consumer_table: BTreeMap::from([("c".into(), table.clone())]), message_queue_table: table };
        for mut json in [body.to_json(), registration().to_json(), route().to_json()] {
            let at = at.index(json.len());
            json[at] = byte;
            drop(GetConsumerStatusBody::from_json(&json));
            drop(RegisterBrokerBody::from_json(&json));
            drop(TopicRouteData::from_json(&json));
        }
    }
}

#[test]
fn lists_of_names_are_sorted_sets() {
    let list = TopicList {
        topic_list: BTreeSet::from(["b".into(), "a".into()]),
        broker_addr: None,
    };
    assert_eq!(text(&list.to_json()), r#"{"topicList":["a","b"]}"#);
}

/// Reads a body of a Java class and writes it again; `None` for a class without counterpart.
fn reread(class: &str, json: &[u8]) -> Option<Result<Vec<u8>, JsonError>> {
    macro_rules! classes {
        ($($class:literal => $body:ty),* $(,)?) => {
            match class {
                $($class => Some(<$body>::from_json(json).map(|body| body.to_json())),)*
                _ => None,
            }
        };
    }
    classes!(
        "HeartbeatData" => HeartbeatData,
        "SubscriptionData" => SubscriptionData,
        "GetConsumerListByGroupResponseBody" => ConsumerListBody,
        "CheckClientRequestBody" => CheckClientRequestBody,
        "LockBatchRequestBody" => LockBatchRequestBody,
        "LockBatchResponseBody" => LockBatchResponseBody,
        "TopicConfig" => TopicConfig,
        "CreateTopicListRequestBody" => CreateTopicListRequestBody,
        "DataVersion" => DataVersion,
        "TopicConfigAndMappingSerializeWrapper" => TopicConfigSerializeWrapper,
        "TopicConfigSerializeWrapper" => TopicConfigSerializeWrapper,
        "TopicConfigAndQueueMapping" => TopicConfigAndQueueMapping,
        "MessageQueue" => MessageQueue,
        "TopicList" => TopicList,
        "GroupList" => GroupList,
        "KVTable" => KvTable,
        "TopicRouteData" => TopicRouteData,
        "QueueData" => QueueData,
        "BrokerData" => BrokerData,
        "ClusterInfo" => ClusterInfo,
        "GetBrokerMemberGroupResponseBody" => GetBrokerMemberGroupResponseBody,
        "RegisterBrokerBody" => RegisterBrokerBody,
        "SubscriptionGroupConfig" => SubscriptionGroupConfig,
        "SubscriptionGroupList" => SubscriptionGroupList,
        "SubscriptionGroupWrapper" => SubscriptionGroupWrapper,
        "ConsumerOffsetSerializeWrapper" => ConsumerOffsetSerializeWrapper,
        "GroupForbidden" => GroupForbidden,
        "QuerySubscriptionResponseBody" => QuerySubscriptionResponseBody,
        "QueryCorrectionOffsetBody" => QueryCorrectionOffsetBody,
        "ResetOffsetBody" => ResetOffsetBody,
        "GetConsumerStatusBody" => GetConsumerStatusBody,
        "ConsumerConnection" => ConsumerConnection,
        "ProducerConnection" => ProducerConnection,
        "ProducerTableInfo" => ProducerTableInfo,
        "TopicStatsTable" => TopicStatsTable,
        "ConsumeStats" => ConsumeStats,
        "ConsumeStatsList" => ConsumeStatsList,
        "BrokerStatsData" => BrokerStatsData,
        "QueryConsumeTimeSpanBody" => QueryConsumeTimeSpanBody,
        "QueryConsumeQueueResponseBody" => QueryConsumeQueueResponseBody,
        "ConsumerRunningInfo" => ConsumerRunningInfo,
        "ConsumeMessageDirectlyResult" => ConsumeMessageDirectlyResult,
    )
}

/// Java's text, with quotes added around numeric keys: Java writes none there.
fn with_quoted_keys(java: &str) -> String {
    let mut quoted = String::new();
    let mut rest = java;
    while let Some(at) = rest.find(['{', ',']) {
        let (before, after) = rest.split_at(at + 1);
        quoted.push_str(before);
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        rest = after;
        if digits > 0 && after[digits..].starts_with(':') {
            quoted.push_str(&format!("\"{}\"", &after[..digits]));
            rest = &after[digits..];
        }
    }
    quoted + rest
}

/// Bodies as `golden/Bodies.java` made them with the published jars: every member has a value.
#[test]
fn golden_bodies_of_java() {
    let newest = include_str!("../../golden/bodies-5.5.0.txt");
    let oldest = include_str!("../../golden/bodies-4.9.8.txt");
    let mut read = 0;
    for (exact, line) in newest
        .lines()
        .map(|l| (true, l))
        .chain(oldest.lines().map(|l| (false, l)))
    {
        let (class, java) = line.split_once('\t').unwrap();
        let ours = reread(class, java.as_bytes()).unwrap_or_else(|| panic!("{class}"));
        let ours =
            String::from_utf8(ours.unwrap_or_else(|error| panic!("{line}: {error}"))).unwrap();
        read += 1;
        // Java also writes the times of this body as text. RaftMQ leaves that out: no client reads
        // it.
        if class == "QueryConsumeTimeSpanBody" {
            continue;
        }
        if exact {
            assert_eq!(ours, with_quoted_keys(java), "{class}");
        }
        for value in java.split(['{', '}', '[', ']', ',', ':', '"']) {
            assert!(ours.contains(value), "{class} lacks {value}: {ours}");
        }
    }
    assert_eq!(read, 76);
}
