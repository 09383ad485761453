//! The files of `web/`, which are compiled in.

use crate::http::{Response, response};

macro_rules! files {
    ($($path:literal),* $(,)?) => {
        [$(($path, include_str!(concat!("../web/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = &files![
    "index.html",
    "icon.svg",
    "style.css",
    "api.js",
    "app.js",
    "chart.js",
    "dialog.js",
    "dom.js",
    "findings.js",
    "format.js",
    "route.js",
    "texts.js",
    "view.js",
    "widgets.js",
    "pages/access.js",
    "pages/archive.js",
    "pages/cluster.js",
    "pages/consumer.js",
    "pages/dead-letters.js",
    "pages/links.js",
    "pages/adoptions.js",
    "pages/lists.js",
    "pages/lite.js",
    "pages/login.js",
    "pages/message.js",
    "pages/message-table.js",
    "pages/messages.js",
    "pages/quotas.js",
    "pages/regions.js",
    "pages/reset.js",
    "pages/scaling.js",
    "pages/topic.js",
];

pub(crate) fn find(path: &str) -> Option<Response> {
    let path = match path.strip_prefix('/')? {
        "" => "index.html",
        path => path,
    };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let content_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(response(content_type, *content))
}
