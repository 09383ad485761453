//! `listLiteTopics`: a page of a parent's lite topics, from all its broker groups.

use raftmq_proto::body::{LiteTopicPage, LiteTopicSummary};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite;
use serde_json::{Value, json};

use super::{PARENT, Responses, row, time_or};
use crate::command::{Call, Command};

/// What a broker lists at most.
const PAGE_MAX: usize = 1000;

pub(super) const COMMAND: Command = command! {
    "listLiteTopics" as "ListLiteTopicsSubCommand" => run,
    "List a parent's lite topics, with their subscribers and lag.",
    use PARENT,
    "" "prefix" Optional "only names that begin with this",
    "a" "after" Optional "continue after this name",
    "m" "maxCount" Optional "names to list, up to 1000 (default 100)",
};

/// A page of a parent's lite topics in all broker groups.
#[derive(Debug)]
pub struct LiteTopics<'a> {
    /// With its broker group, by name. A name that has moved has a row in each.
    pub rows: Vec<(&'a str, &'a LiteTopicSummary)>,
    /// The `after` of the next page, if there is one.
    pub next: Option<&'a str>,
    /// All lite topics of the parent.
    pub total: u64,
}

impl<'a> LiteTopics<'a> {
    /// The request for each broker group.
    ///
    /// # Errors
    /// If `prefix` or `after` is neither empty nor a valid name.
    pub fn request(
        parent: &str,
        prefix: &str,
        after: &str,
        max: usize,
    ) -> Result<RemotingCommand, String> {
        let names = [prefix, after].into_iter();
        names
            .filter(|it| !it.is_empty())
            .try_for_each(lite::check_name)?;
        Ok(RemotingCommand::request(request::RAFT_LIST_LITE_TOPICS)
            .with_field("topic", parent)
            .with_field("prefix", prefix)
            .with_field("after", after)
            .with_field("maxCount", max.to_string()))
    }

    /// The first `max` names. Each broker group was asked for as many, so none is left out.
    pub fn merge(pages: impl Iterator<Item = (&'a str, &'a LiteTopicPage)>, max: usize) -> Self {
        let (mut rows, mut total, mut has_more) = (Vec::new(), 0_u64, false);
        for (broker, page) in pages {
            rows.extend(page.lite_topics.iter().map(|it| (broker, it)));
            total = total.saturating_add(page.total);
            has_more |= page.has_more;
        }
        rows.sort_by_key(|&(broker, it)| (&it.name, broker));
        let names = rows.chunk_by(|a, b| a.1.name == b.1.name);
        let kept = names.take(max).map(<[_]>::len).sum();
        has_more |= kept < rows.len();
        rows.truncate(kept);
        let next = rows.last().filter(|_| has_more).map(|it| &*it.1.name);
        LiteTopics { rows, next, total }
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let [parent, prefix, after] = ["p", "prefix", "a"].map(|it| call.given.required(it));
    let max = call.given.count("m", 100, PAGE_MAX)?;
    let request = LiteTopics::request(parent, prefix, after, max).map_err(anyhow::Error::msg)?;
    let all = Responses::<LiteTopicPage>::of_parent(call.admin, parent, request).await?;
    let page = LiteTopics::merge(all.found(), max);
    call.print(|| as_json(&page), &table(&page))?;
    all.done.everywhere()
}

fn as_json(page: &LiteTopics<'_>) -> Value {
    let rows = page.rows.iter().map(|(broker, it)| {
        json!({"name": it.name, "broker": broker, "offsets": it.offsets, "groups": it.groups})
    });
    json!({"liteTopics": rows.collect::<Value>(), "next": page.next, "total": page.total})
}

fn table(page: &LiteTopics<'_>) -> String {
    const WIDTHS: [usize; 6] = [40, 20, 12, 12, 24, 0];
    #[rustfmt::skip]
    let mut text = row(WIDTHS, [
        &"#Lite Topic", &"#Broker Name", &"#MinOffset", &"#MaxOffset", &"#LastUpdate",
        &"#Group(lag/subscribers)",
    ]);
    for (broker, it) in &page.rows {
        let groups = it.groups.iter();
        let groups =
            groups.map(|(name, it)| format!("{name}({}/{})", it.lag, it.subscribers.len()));
        let groups = Vec::from_iter(groups).join(" ");
        let (min, max) = (it.offsets.min_offset, it.offsets.max_offset);
        let time = time_or(it.offsets.last_update_timestamp, "-");
        text += &row(WIDTHS, [&it.name, broker, &min, &max, &time, &groups]);
    }
    text += &format!("\nLite Topic Total: {}\n", page.total);
    text.extend(page.next.map(|name| format!("Next Page: --after={name}\n")));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows of all pages of `max` names, of broker groups with these one-letter names.
    fn paged(groups: &[(&'static str, &str)], max: usize) -> Vec<String> {
        let (mut pages, mut after) = (Vec::new(), Some(String::new()));
        while let Some(from) = after {
            let responses = Vec::from_iter(groups.iter().map(|(broker, names)| {
                let names = names.chars().map(String::from).filter(|it| *it > from);
                let mut later = names.map(|name| LiteTopicSummary {
                    name,
                    ..LiteTopicSummary::default()
                });
                let page = LiteTopicPage {
                    lite_topics: later.by_ref().take(max).collect(),
                    has_more: later.next().is_some(),
                    total: 0,
                };
                (*broker, page)
            }));
            let page = LiteTopics::merge(responses.iter().map(|it| (it.0, &it.1)), max);
            let rows = page.rows.iter().flat_map(|it| [&*it.1.name, it.0]);
            pages.push(rows.collect());
            after = page.next.map(str::to_owned);
        }
        pages
    }

    #[test]
    fn pages_have_each_row_once_and_do_not_split_a_name() {
        let groups = [("1", "abce"), ("2", "bdf"), ("3", "")];
        assert_eq!(paged(&groups, 2), ["a1b1b2", "c1d2", "e1f2"]);
        assert_eq!(paged(&groups, 4), ["a1b1b2c1d2", "e1f2"]);
        assert_eq!(paged(&groups, 6), ["a1b1b2c1d2e1f2"]);
        assert_eq!(paged(&[("1", "abc")], 2), ["a1b1", "c1"]);
        assert_eq!(paged(&[("1", "")], 2), [""]);
    }
}
