//! `updateOrderConf`: shows or changes the list of an ordered topic's queues at the nameservers.

use raftmq_client::Admin;
use serde_json::json;

use super::{Call, Command, order_conf};
use crate::command::servers::name_server_settings;

pub(super) const COMMAND: Command = command! {
    "updateOrderConf" as "UpdateOrderConfCommand" => run,
    "Create or update or delete order conf.",
    "t" "topic" Required "topic name",
    "v" "orderConf" Optional "set order conf [eg. brokerName1:num;brokerName2:num]",
    "m" "method" Required "option type [eg. put|get|delete]",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let topic = call.given.required("t");
    let (conf, text) = match call.given.required("m") {
        "get" => {
            let conf = order_conf::get(call.admin, topic).await?;
            let shown = conf.as_deref().unwrap_or("null");
            let text = format!("get orderConf success. topic=[{topic}], orderConf=[{shown}] ");
            (conf, text)
        }
        "put" => {
            let conf = call.given.value("v").unwrap_or_default();
            check(conf)?;
            set(call.admin, topic, Some(conf)).await?;
            let text = format!("update orderConf success. topic=[{topic}], orderConf=[{conf}]");
            (Some(conf.to_owned()), text)
        }
        "delete" => {
            set(call.admin, topic, None).await?;
            (None, format!("delete orderConf success. topic=[{topic}]"))
        }
        other => anyhow::bail!("option -m {other} is not allowed: put, get or delete"),
    };
    call.print_lines(|| json!({"topic": topic, "orderConf": conf}), [text])
}

async fn set(admin: &Admin, topic: &str, list: Option<&str>) -> anyhow::Result<()> {
    let mut rollout = name_server_settings::begin(admin).await?;
    order_conf::set(&mut rollout, admin, topic, list).await;
    rollout.finish()
}

fn check(conf: &str) -> anyhow::Result<()> {
    anyhow::ensure!(!conf.is_empty(), "please set orderConf with option -v.");
    for part in conf.split(';').filter(|part| !part.is_empty()) {
        let queues = part
            .split_once(':')
            .filter(|(broker, _)| !broker.is_empty())
            .and_then(|(_, queues)| queues.parse::<u16>().ok());
        anyhow::ensure!(
            queues.is_some(),
            "'{part}' in option -v is not brokerName:number; several are separated by ';', in quotes"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn a_conf_names_brokers_and_numbers() {
        for good in ["a:4", "a:4;b.c:8;"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["", "a", "a:", ":4", "a:4,b:8", "a:-1"] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }
}
