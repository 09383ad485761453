use std::fs;

use proptest::prelude::*;

use super::*;
use crate::address::WhiteList;
use crate::{Watcher, read_tools_file};

const CLEAN: &str = "\
globalWhiteRemoteAddresses:
  - 10.10.103.*
accounts:
  - accessKey: shop-app
    secretKey: '00123450'
    defaultTopicPerm: PUB
    topicPerms:
      - a=DENY
      - b=PUB|SUB
";

#[test]
fn files_as_people_save_them_equal_the_clean_one() {
    let clean = plain::acl_file(CLEAN.as_bytes()).unwrap().unwrap();
    assert_eq!(clean.accounts[0].secret.expose(), "00123450");
    let with_bom = format!("\u{feff}{CLEAN}");
    let empty_keys = "    whiteRemoteAddress:\n    groupPerms: []\n    admin: null\n";
    let merged = "base: &base {defaultTopicPerm: PUB, admin: true}\n".to_owned()
        + &CLEAN.replace("defaultTopicPerm: PUB", "<<: *base\n    admin: no");
    for bytes in [
        with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        CLEAN.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        with_bom.into_bytes(),
        CLEAN.replace('\n', "\r\n").into_bytes(),
        CLEAN.replace('\n', " \t\n\n").into_bytes(),
        CLEAN.replace("\n  ", "\n").into_bytes(),
        CLEAN.replace('\'', "").into_bytes(),
        CLEAN.replace('=', " = ").into_bytes(),
        CLEAN.trim_end().into(),
        [b"# \xd5\xcb\xba\xc5\n---\n", CLEAN.as_bytes()].concat(),
        format!("{CLEAN}{empty_keys}dataVersion:\n- {{counter: 1}}\n").into_bytes(),
        merged.into_bytes(),
    ] {
        let text = String::from_utf8_lossy(&bytes);
        let file = plain::acl_file(&bytes).expect(&text).unwrap();
        assert_eq!(
            (&file.accounts, &file.white),
            (&clean.accounts, &clean.white),
            "{text}"
        );
    }
}

#[test]
fn mistakes_name_line_and_cause_but_never_the_secret() {
    let second = "      - b=SUB\n  - {accessKey: shop-app, secretKey: '00123450'}";
    for (old, new, line, part) in [
        ("10.10.103.*", "*", 2, "quotes"),
        ("10.10.103.*", "10.10.96.0/20", 2, "write 10.10.96-111.*"),
        ("10.10.103.*", "10.0.*", 2, "parts: 10.0.*.*"),
        ("10.10.103.*", "10.0.0.1;10.0.0.2", 2, "one list item"),
        ("10.10.103.*", "mq-1.example", 2, "host names"),
        ("shop-app", "admin", 4, "'admin' needs at least 7"),
        ("'00123450'", "001234", 4, "secretKey of 'shop-app'"),
        ("'00123450'", "@00123450", 5, "quotes"),
        ("'00123450'", "!00123450", 5, "quotes"),
        ("'00123450'", "[00123450]", 5, "single value"),
        (
            "secretKey: '00123450'",
            "secretKey:00123450: x",
            5,
            "unknown key",
        ),
        (
            "shop-app\n    secretKey: ",
            "a\n      secretKey:",
            4,
            "missing",
        ),
        ("defaultTopicPerm: PUB", "admin: ture", 6, "true or false"),
        ("defaultTopicPerm: PUB", "accessKey: another", 6, "twice"),
        (
            "defaultTopicPerm: PUB",
            "whiteRemoteAddress: [a]",
            6,
            "not a list",
        ),
        ("    topicPerms", "    topicPerm", 7, "unknown key"),
        ("    topicPerms", "topicPerms", 7, "indent"),
        ("    topicPerms", "\0    topicPerms", 7, "NUL"),
        ("a=DENY", "a", 8, "name=PERM"),
        ("      - b=PUB|SUB", second, 10, "occurs twice"),
        ("      - b=PUB|SUB", "---\naccounts: []", 10, "second YAML"),
    ] {
        let problem = plain::acl_file(CLEAN.replace(old, new).as_bytes()).expect_err(new);
        assert!(
            problem.1.contains(part) && !problem.1.contains("001234"),
            "{new}: {problem:?}"
        );
        // Where the parser reports a tag depends on what follows it.
        assert!(
            problem.0 == line || new.starts_with('!'),
            "{new}: {problem:?}"
        );
    }
}

#[test]
fn what_rocketmq_tolerates_gets_a_warning() {
    let text = CLEAN.replace('\'', "").replace("a=DENY", "a*=pub");
    let warnings = Rules::new(with_file(&text)).warnings().join("\n");
    for part in [
        "acl.yml, line 5: secretKey",
        "line 8: 'a*' matches nothing",
        "so it denies",
    ] {
        assert!(warnings.contains(part), "{part} in {warnings}");
    }
}

#[test]
fn aliases_and_nesting_are_bounded() {
    let level = |n: usize| format!("k{n}: &k{n} [{}]\n", format!("*k{}, ", n - 1).repeat(9));
    let aliases = "k0: &k0 x\n".to_owned() + &(1..30).map(level).collect::<String>();
    for (text, part) in [
        (aliases, "too large"),
        ("- ".repeat(100_000), "nesting"),
        ("a: &a [*a]".to_owned(), "within its anchor"),
    ] {
        let (_, problem) = plain::acl_file(text.as_bytes()).unwrap_err();
        assert!(problem.contains(part), "{problem}");
    }
}

#[test]
fn address_patterns_match_as_in_rocketmq() {
    for (pattern, inside, outside) in [
        ("10.1.2.3", "10.1.2.3 ::ffff:10.1.2.3", "10.1.2.30"),
        ("*", "0.0.0.0 255.255.255.255 ::1", ""),
        ("10.1.*.*", "10.1.0.0 10.1.255.255", "10.2.0.0 ::1"),
        ("10.1.2-9.*", "10.1.2.0 10.1.9.255", "10.1.1.255 10.1.10.0"),
        ("10.1.*.7", "10.1.3.8", "10.2.3.7"),
        ("10.1.2.{3, 5}", "10.1.2.3 10.1.2.5", "10.1.2.4"),
        ("10.1.2.3, ::1", "10.1.2.3 ::1", "::2"),
        ("2::a:*", "2::a:0 2::a:ffff", "2::b:0 10.1.2.3"),
        ("2::a:1-20:*", "2::a:1:0 2::a:20:ffff", "2::a:21:0"),
        ("2::{a,c}", "2::a 2::c", "2::b"),
        (" ", "", "10.1.2.3"),
    ] {
        let list = WhiteList::parse([pattern]).unwrap();
        let contains = |ip: &str| list.contains(ip.parse().unwrap());
        assert!(inside.split_whitespace().all(contains), "{pattern}");
        assert!(!outside.split_whitespace().any(contains), "{pattern}");
    }
    let bad = "*.1.2.3 10.1.9-2.* 10.1.2.256 10.1.2.1{0,1} 10.1.2.{} 10.1.*.*,10.2.*.* 10.1.2.1- \
               2:3:-5:* 2:*:3 2::1- 10.1.2.3, 010.1.2.3";
    for pattern in bad.split(' ') {
        assert!(WhiteList::parse([pattern]).is_err(), "{pattern}");
    }
}

#[test]
fn a_reload_takes_only_stable_and_valid_content() {
    let home = tempfile::tempdir().unwrap();
    let (directory, main) = (home.path().join("acl"), home.path().join("plain_acl.yml"));
    let load = || Watcher::load(Some(directory.clone()), main.clone());
    assert!(!load().unwrap().has_content());
    fs::write(&main, "accounts: x").unwrap();
    let error = load().unwrap_err().to_string();
    assert!(error.contains("plain_acl.yml, line 1"), "{error}");
    fs::write(&main, CLEAN).unwrap();
    let mut watcher = load().unwrap();
    let topics = |watcher: &Watcher| watcher.files().accounts["shop-app"].topics.len();
    let settle = |watcher: &mut Watcher| assert!(!watcher.poll() && watcher.poll());

    fs::write(&main, CLEAN.split_once("    topicPerms").unwrap().0).unwrap();
    assert!(!watcher.poll());
    fs::write(&main, format!("{CLEAN}      - c=DENY\n")).unwrap();
    settle(&mut watcher);
    assert_eq!((topics(&watcher), watcher.poll()), (3, false));

    for content in ["accounts: [", "# nothing\n"] {
        fs::write(&main, content).unwrap();
        settle(&mut watcher);
        assert_eq!(topics(&watcher), 3);
        assert!(watcher.files().warnings[0].contains("previous rules stay"));
    }

    // Other files still reload, and those in the directory come first.
    for (sub, file) in [
        ("team", "a.yaml"),
        ("..data", "a.yml"),
        ("team", "a.yml.bak"),
    ] {
        fs::create_dir_all(directory.join(sub)).unwrap();
        fs::write(directory.join(sub).join(file), CLEAN).unwrap();
    }
    settle(&mut watcher);
    assert_eq!((topics(&watcher), watcher.files().versions().len()), (2, 2));
    fs::write(&main, "accounts: []").unwrap();
    settle(&mut watcher);
    assert_eq!(watcher.files().warnings, [""; 0]);

    // As in RocketMQ, deleting a file revokes its accounts.
    fs::remove_dir_all(&directory).unwrap();
    settle(&mut watcher);
    assert!(watcher.files().accounts.is_empty());
    fs::remove_file(&main).unwrap();
    settle(&mut watcher);
    assert!(!watcher.has_content());
}

#[test]
fn the_tools_file_is_optional_but_not_half_present() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("tools.yml");
    assert_eq!(read_tools_file(&path), Ok(None));
    let read = |text: &str| {
        fs::write(&path, text).unwrap();
        read_tools_file(&path)
    };
    assert_eq!(read("# none\naccessKey:\n"), Ok(None));
    let found = read("\u{feff}accessKey: me \r\nsecretKey: 007\r\n")
        .unwrap()
        .unwrap();
    assert_eq!((&*found.access_key, found.secret.expose()), ("me", "007"));
    let error = read("accessKey: me").unwrap_err().to_string();
    assert!(
        error.ends_with("tools.yml, line 1: secretKey is missing"),
        "{error}"
    );
}

proptest! {
    #![proptest_config(model::seeded())]

    #[test]
    fn damaged_files_do_not_panic(
        edits in prop::collection::vec((0..CLEAN.len(), any::<u8>()), 1..8),
        pattern in prop::collection::vec(prop::sample::select(&b"019a.:*-,{}/ "[..]), 0..14),
    ) {
        let mut bytes = CLEAN.as_bytes().to_vec();
        edits.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        if let Ok(Some(file)) = plain::acl_file(&bytes) {
            file.accounts.iter().for_each(|it| drop((it.user(), it.migrated())));
        }
        let pattern = String::from_utf8(pattern).unwrap();
        if let Ok(list) = WhiteList::parse([pattern.as_str()]) {
            prop_assert_eq!(list.contains([222, 2, 2, 2].into()), pattern.trim() == "*");
        }
    }
}
