//! Java's `-D` options, which is where RocketMQ's users keep their TLS settings.

/// The `-D` options in `$JAVA_OPT` and `$JAVA_OPT_EXT`, in this order. Later ones win.
pub fn java_properties() -> Vec<(String, String)> {
    let variables = ["JAVA_OPT", "JAVA_OPT_EXT"].map(std::env::var_os);
    let variables = variables.iter().flatten();
    variables
        .flat_map(|options| parse(&options.to_string_lossy()))
        .collect()
}

/// Splits at whitespace as RocketMQ's launchers do: a stray quote must not hide a later option.
fn parse(options: &str) -> Vec<(String, String)> {
    let unquote = |text: &str| text.trim_matches(['"', '\'']).to_owned();
    let property = |word: &str| {
        let word = unquote(word);
        let option = word.strip_prefix("-D")?;
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        Some((name.to_owned(), unquote(value)))
    };
    options.split_whitespace().filter_map(property).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_properties_are_taken() {
        let parsed = super::parse("-Xmx1g -Da=it's \"-Db=x=y\"\t-Dc='1' -Dd\r\n");
        let expected = [("a", "it's"), ("b", "x=y"), ("c", "1"), ("d", "")];
        assert_eq!(parsed, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
}
