//! The result of a drill as one HTML page, which needs no script and no other file. Pure.

use super::report::{Report, Second};

const HEAD: &str = r#"<!doctype html>
<html lang="en"><meta charset="utf-8"><title>RaftMQ drill</title>
<meta name="viewport" content="width=device-width">
<style>
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60em; margin: 2em auto; padding: 0 1em }
h1 { font-size: 1.3em; color: #b42318 } h1.Passed { color: #067647 }
figure { margin: 1em 0 } svg { display: block; width: 100%; height: 80px; background: #f2f4f7 }
small { display: flex; justify-content: space-between; color: #475467 }
th { text-align: left; padding-right: 2em; white-space: nowrap; vertical-align: top }
</style>
"#;

pub(super) fn page(report: &Report) -> String {
    let charts = [
        chart(report, "Acknowledged sends per second", "#1570ef", |it| {
            it.acknowledged
        }),
        chart(report, "Slowest send, in ms", "#475467", |it| it.slowest_ms),
        chart(report, "Failed sends per second", "#b54708", |it| it.failed),
        chart(
            report,
            "Lost messages, by the second of their send",
            "#d92d20",
            |it| it.lost,
        ),
    ];
    let rows = report.rows().into_iter().map(|(name, value)| {
        let value = value.replace('&', "&amp;").replace('<', "&lt;");
        format!("<tr><th>{name}<td>{value}\n")
    });
    format!(
        "{HEAD}<h1 class={:?}>{}</h1><p>Pauses are shaded.</p>\n{}<table>{}</table></html>\n",
        report.verdict,
        report.headline(),
        charts.concat(),
        String::from_iter(rows)
    )
}

fn chart(report: &Report, title: &str, color: &str, value: fn(&Second) -> u32) -> String {
    let (values, seconds) = (report.timeline.iter().map(value), report.timeline.len());
    let most = values.clone().max().unwrap_or(0);
    let height = most.max(1);
    let steps = String::from_iter(values.map(|value| format!("V{}h1", height - value)));
    let pauses = String::from_iter(report.pauses.iter().map(|pause| {
        let [x, width] = [pause.at_ms, pause.duration_ms].map(|ms| f64::from(ms) / 1000.0);
        format!("M{x} 0h{width}V{height}H{x}z")
    }));
    let ticks = String::from_iter(
        (0..=4).map(|nth| format!("<span>{} s</span>", (seconds * nth) as f64 / 4.0)),
    );
    format!(
        r##"<figure><figcaption>{title}: up to {most}</figcaption>
<svg role="img" aria-label="{title}" viewBox="0 0 {seconds} {height}" preserveAspectRatio="none">
<path fill="{color}" d="M0 {height}{steps}V{height}z"/><path fill="#fdb02266" d="{pauses}"/></svg>
<small>{ticks}</small></figure>
"##
    )
}
