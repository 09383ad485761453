//! The name that a mistyped one most likely stands for. Pure.

/// Below this likeness (0 nothing in common, 1 the same) a guess would puzzle more than it helps.
const LIKE_ENOUGH: f64 = 0.6;

/// The candidate most like `given`, in whatever case it was typed.
#[must_use]
pub fn nearest<'a>(given: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let given = given.to_lowercase();
    let rated = candidates.map(|candidate| {
        let likeness = strsim::normalized_damerau_levenshtein(&given, &candidate.to_lowercase());
        (likeness, candidate)
    });
    rated
        .filter(|(likeness, _)| *likeness >= LIKE_ENOUGH)
        .max_by(|left, right| left.0.total_cmp(&right.0))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn slips_lead_to_what_was_meant() {
        let names = ["topicList", "topicStatus", "updateTopic", "top"];
        for (given, clean_value) in [
            ("topiclst", Some("topicList")),
            ("TopicStats", Some("topicStatus")),
            ("udpateTopic", Some("updateTopic")),
            ("tpo", Some("top")),
            ("quit", None),
            ("", None),
        ] {
            assert_eq!(nearest(given, names.into_iter()), clean_value, "{given}");
        }
    }
}
