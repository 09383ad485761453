use proptest::prelude::*;

use super::*;

/// Properties as they are stored.
fn properties(pairs: &[(&str, &str)]) -> String {
    let one = |(name, value): &(&str, &str)| format!("{name}\u{1}{value}\u{2}");
    pairs.iter().map(one).collect()
}

/// `t`, `f`, `u` for unknown, `x` for values that cannot be compared, `!` for a text that is refused.
fn outcome(text: &str, properties: &str) -> char {
    match Expression::compile(text).map(|expression| expression.evaluate(properties)) {
        Ok(Ok(Some(true))) => 't',
        Ok(Ok(Some(false))) => 'f',
        Ok(Ok(None)) => 'u',
        Ok(Err(Incomparable)) => 'x',
        Err(_) => '!',
    }
}

/// Measured with the published `rocketmq-filter` 5.3.3.
#[test]
fn oddities_of_the_original_are_kept() {
    let message = properties(&[("a", "5"), ("f", "1.5"), ("s", "abc"), ("b", "true")]);
    for (text, expected) in [
        ("a = 5", 't'),
        ("a = 5.0", 't'),
        ("a = '5'", 't'),
        ("a >= 5L", 't'),
        ("a <> 5", 'f'),
        ("z = 1", 'u'),
        ("z IS NULL", 't'),
        ("z is not null", 'f'),
        ("NOT z", 'u'),
        ("z = z", 't'),
        ("f > 1", 'x'),
        ("f > 1.0", 't'),
        ("s = 1", 'x'),
        ("s > 'abb'", '!'),
        ("a BETWEEN 6 AND 1", '!'),
        ("a BETWEEN 1 AND 6", 't'),
        ("a NOT BETWEEN 1 AND 6", 'f'),
        ("NULL = NULL", '!'),
        ("b = TRUE", 't'),
        ("b", 'f'),
        ("-a = -5", 'u'),
        ("a IN (5)", '!'),
        ("a IN ()", '!'),
        ("a IN ('5', 'it''s')", 't'),
        ("a NOT IN ('5')", 'f'),
        ("", '!'),
        ("a > 3 foo", 't'),
        ("a > 3)", 't'),
        ("s LIKE 'a%'", 'f'),
        ("s CONTAINS 'b'", 't'),
        ("s STARTSWITH 'b'", 'f'),
        ("s NOT ENDSWITH 'b'", 't'),
        ("a = 5 AND z = 1", 'u'),
        ("a = 6 AND z = 1", 'f'),
        ("a = 5 OR z = 1", 't'),
        ("(a = 6 OR s = 'abc') AND NOT (a = 7)", 't'),
        ("NOT a = 7", 'f'),
        ("a /* five */ = -- or so\n 5", 't'),
        ("a == 5", '!'),
        ("s = \"abc\"", '!'),
    ] {
        assert_eq!(outcome(text, &message), expected, "{text}");
    }
}

#[test]
fn a_refusal_names_the_place_and_what_is_allowed() {
    for (text, column, part) in [
        ("a = ", 5, "the end"),
        ("\u{fc} = 1", 1, "property"),
        ("a = 'x", 5, "no closing quote"),
        ("a = \"x\"", 5, "single quotes"),
        ("a IN (1)", 7, "single quotes"),
    ] {
        let error = Expression::compile(text).unwrap_err();
        assert_eq!(error.column, column, "{text}: {error}");
        assert!(error.reason.contains(part), "{text}: {error}");
    }
    assert_eq!(Expression::compile("a = 1 b").unwrap().ignored(), Some("b"));
}

#[test]
fn limits_refuse_and_do_not_fall_over() {
    let deep = format!("{}a = 1{}", "(".repeat(100_000), ")".repeat(100_000));
    let nots = format!("{}a", "NOT ".repeat(10_000));
    let many = vec!["a = 1"; 2_000].join(" OR ");
    let long = format!("a = '{}'", "x".repeat(LENGTH_MAX));
    for text in [deep, nots, many, long] {
        assert!(Expression::compile(&text).is_err());
    }
    let list = format!("a IN ({})", vec!["'x'"; 5_000].join(","));
    assert_eq!(outcome(&list, &properties(&[("a", "x")])), 't');
}

fn operand() -> impl Strategy<Value = String> {
    prop_oneof![
        "[abz]",
        "-?[0-9]{1,3}L?",
        "[0-9]\\.[0-9]",
        "'[0-9a-c.]{0,3}'",
        Just("TRUE".to_owned()),
        Just("NULL".to_owned()),
    ]
}

fn condition() -> impl Strategy<Value = String> {
    let operator = prop_oneof![Just("="), Just("<>"), Just("<"), Just(">=")];
    let leaf = (operand(), operator, operand())
        .prop_map(|(left, is, right)| format!("{left} {is} {right}"));
    leaf.prop_recursive(4, 24, 2, |inner| {
        (inner.clone(), prop_oneof![Just("AND"), Just("OR")], inner)
            .prop_map(|(left, and, right)| format!("({left}) {and} NOT ({right})"))
    })
}

proptest! {
    /// Any text is either compiled or refused: none makes the compiler panic.
    #[test]
    fn any_text_is_read_without_panic(text in "([a-c0-9'()=<>,.+ -]|NOT |AND |IN|NULL|BETWEEN |\u{e9}){0,40}") {
        let outcome = outcome(&text, "a\u{1}5\u{2}b\u{1}x\u{2}");
        prop_assert!("tfux!".contains(outcome));
    }

    /// De Morgan's laws hold for unknown values too, as long as everything can be compared.
    #[test]
    fn truth_has_three_values(left in condition(), right in condition(), a in "[0-9]{1,2}", b in "[0-9]{1,2}") {
        let message = properties(&[("a", &a), ("b", &b)]);
        let one = outcome(&format!("NOT (({left}) AND ({right}))"), &message);
        let other = outcome(&format!("(NOT ({left})) OR (NOT ({right}))"), &message);
        prop_assert_eq!(one, other);
    }
}
