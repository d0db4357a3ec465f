//! The files of the browser console, embedded in the binary.

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The content type and the content of the file at a request path.
pub(crate) fn asset(path: &str) -> Option<(&'static str, &'static [u8])> {
    let asset: (&str, &[u8]) = match path {
        "/" => ("text/html; charset=utf-8", include_bytes!("../console/index.html")),
        "/console/icon.svg" => ("image/svg+xml", include_bytes!("../console/icon.svg")),
        "/console/style.css" => ("text/css; charset=utf-8", include_bytes!("../console/style.css")),
        "/console/main.js" => (SCRIPT, include_bytes!("../console/main.js")),
        "/console/lib/api.js" => (SCRIPT, include_bytes!("../console/lib/api.js")),
        "/console/lib/dom.js" => (SCRIPT, include_bytes!("../console/lib/dom.js")),
        "/console/lib/format.js" => (SCRIPT, include_bytes!("../console/lib/format.js")),
        "/console/lib/json.js" => (SCRIPT, include_bytes!("../console/lib/json.js")),
        "/console/lib/session.js" => (SCRIPT, include_bytes!("../console/lib/session.js")),
        "/console/views/cluster.js" => (SCRIPT, include_bytes!("../console/views/cluster.js")),
        "/console/views/conflicts.js" => (SCRIPT, include_bytes!("../console/views/conflicts.js")),
        "/console/views/data.js" => (SCRIPT, include_bytes!("../console/views/data.js")),
        "/console/views/entry.js" => (SCRIPT, include_bytes!("../console/views/entry.js")),
        "/console/views/login.js" => (SCRIPT, include_bytes!("../console/views/login.js")),
        "/console/views/review.js" => (SCRIPT, include_bytes!("../console/views/review.js")),
        "/console/widgets/chart.js" => (SCRIPT, include_bytes!("../console/widgets/chart.js")),
        "/console/widgets/controls.js" => (SCRIPT, include_bytes!("../console/widgets/controls.js")),
        "/console/widgets/decision.js" => (SCRIPT, include_bytes!("../console/widgets/decision.js")),
        "/console/widgets/layout.js" => (SCRIPT, include_bytes!("../console/widgets/layout.js")),
        "/console/widgets/topology.js" => (SCRIPT, include_bytes!("../console/widgets/topology.js")),
        "/console/widgets/values.js" => (SCRIPT, include_bytes!("../console/widgets/values.js")),
        _ => return None,
    };
    Some(asset)
}
