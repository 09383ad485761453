//! `printMsg`: the messages of a topic, queue by queue.

use raftmq_client::{PullConsumer, PullStatus, Subscription};

use super::message_text::{self, Charset};
use super::reading::{self, JsonArray, Period, TOOLS_GROUP};
use super::{Call, Command};
use crate::options::Opt;

pub(super) const COMMAND: Command = command! {
    "printMsg" as "PrintMessageSubCommand" => run,
    "Print Message Detail.",
    "t" "topic" Required "topic name",
    use CHARSET,
    use EXPRESSION,
    use BEGIN,
    use END,
    "d" "printBody" Optional "print body. eg: true(default) | false",
};

pub(super) const CHARSET: Opt = option! {
    "c" "charsetName" Optional "CharsetName(eg: UTF-8,ISO-8859-1)"
};
pub(super) const EXPRESSION: Opt = option! {
    "s" "subExpression" Optional "Subscribe Expression(eg: TagA || TagB)"
};
pub(super) const BEGIN: Opt = option! {
    "b" "beginTimestamp" Optional "Begin timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]"
};
pub(super) const END: Opt = option! {
    "e" "endTimestamp" Optional "End timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]"
};

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let Call { given, admin, out } = call;
    let topic = given.value("t").unwrap_or_default();
    let charset = Charset::named(given.value("c").unwrap_or("UTF-8"))?;
    let charset = (!given.has("d") || given.truth("d")).then_some(charset);
    let period = Period::given(given, "b", "e")?;
    let subscription = Subscription::tags(topic, given.value("s").unwrap_or("*"));
    let consumer = PullConsumer::within(admin.instance().clone(), TOOLS_GROUP)?;
    let mut json = given.has("json").then(JsonArray::default);
    for queue in consumer.queues(topic).await? {
        let (min, max) = period.offsets(&consumer, &queue).await?;
        let name = reading::queue_text(&queue);
        if json.is_none() {
            writeln!(out, "minOffset={min}, maxOffset={max}, {name}")?;
        }
        let mut offset = min;
        while offset < max {
            let pulled = reading::pull(&consumer, &queue, &subscription, offset, max).await?;
            offset = pulled.next_offset;
            for message in &pulled.messages {
                match &mut json {
                    Some(json) => json.push(out, &message_text::as_json(message))?,
                    None => write!(out, "{}", reading::message_line(message, charset))?,
                }
            }
            let is_over = reading::is_over(pulled.status);
            if json.is_none() && pulled.status != PullStatus::Found {
                let what = if is_over {
                    "print msg finished"
                } else {
                    "no matched msg"
                };
                let status = reading::status_name(pulled.status);
                writeln!(out, "{name} {what}. status={status}, offset={offset}")?;
            }
            if is_over {
                break;
            }
        }
        if json.is_none() {
            writeln!(out, "{}", "-".repeat(56))?;
        }
    }
    if let Some(json) = json {
        json.end(out)?;
    }
    Ok(())
}
