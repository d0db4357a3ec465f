//! The files of the browser console, embedded in the binary.
//!
//! The source is in `crates/polyarch-http/console/`: ES modules with JSDoc types and no build step. List each new file
//! here. `.ci/console` tests the console.
//!
//! `crates/polyarch-http/console/vendor/uplot/` has unchanged files of the chart library `uPlot` 1.6.32 and its MIT
//! licence. Only `uPlot.d.ts` is renamed, to match the module.

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The content type and the content of the file at a request path.
pub(crate) fn asset(path: &str) -> Option<(&'static str, &'static [u8])> {
    let asset: (&str, &[u8]) = match path {
        "/" => ("text/html; charset=utf-8", include_bytes!("../console/index.html")),
        "/console/icon.svg" => ("image/svg+xml", include_bytes!("../console/icon.svg")),
        "/console/style.css" => ("text/css; charset=utf-8", include_bytes!("../console/style.css")),
        "/console/main.js" => (SCRIPT, include_bytes!("../console/main.js")),
        "/console/lib/api.js" => (SCRIPT, include_bytes!("../console/lib/api.js")),
        "/console/lib/bytes.js" => (SCRIPT, include_bytes!("../console/lib/bytes.js")),
        "/console/lib/changes.js" => (SCRIPT, include_bytes!("../console/lib/changes.js")),
        "/console/lib/dom.js" => (SCRIPT, include_bytes!("../console/lib/dom.js")),
        "/console/lib/format.js" => (SCRIPT, include_bytes!("../console/lib/format.js")),
        "/console/lib/history.js" => (SCRIPT, include_bytes!("../console/lib/history.js")),
        "/console/lib/json.js" => (SCRIPT, include_bytes!("../console/lib/json.js")),
        "/console/lib/load.js" => (SCRIPT, include_bytes!("../console/lib/load.js")),
        "/console/lib/session.js" => (SCRIPT, include_bytes!("../console/lib/session.js")),
        "/console/lib/unsaved.js" => (SCRIPT, include_bytes!("../console/lib/unsaved.js")),
        "/console/vendor/uplot/uPlot.esm.js" => (SCRIPT, include_bytes!("../console/vendor/uplot/uPlot.esm.js")),
        "/console/views/cluster.js" => (SCRIPT, include_bytes!("../console/views/cluster.js")),
        "/console/views/conflicts.js" => (SCRIPT, include_bytes!("../console/views/conflicts.js")),
        "/console/views/data.js" => (SCRIPT, include_bytes!("../console/views/data.js")),
        "/console/views/data/collection.js" => (SCRIPT, include_bytes!("../console/views/data/collection.js")),
        "/console/views/data/count.js" => (SCRIPT, include_bytes!("../console/views/data/count.js")),
        "/console/views/data/entry.js" => (SCRIPT, include_bytes!("../console/views/data/entry.js")),
        "/console/views/data/explain.js" => (SCRIPT, include_bytes!("../console/views/data/explain.js")),
        "/console/views/data/groups.js" => (SCRIPT, include_bytes!("../console/views/data/groups.js")),
        "/console/views/data/keys.js" => (SCRIPT, include_bytes!("../console/views/data/keys.js")),
        "/console/views/data/lifetime.js" => (SCRIPT, include_bytes!("../console/views/data/lifetime.js")),
        "/console/views/data/pages.js" => (SCRIPT, include_bytes!("../console/views/data/pages.js")),
        "/console/views/data/previews.js" => (SCRIPT, include_bytes!("../console/views/data/previews.js")),
        "/console/views/data/query.js" => (SCRIPT, include_bytes!("../console/views/data/query.js")),
        "/console/views/data/rows.js" => (SCRIPT, include_bytes!("../console/views/data/rows.js")),
        "/console/views/data/table.js" => (SCRIPT, include_bytes!("../console/views/data/table.js")),
        "/console/views/data/timeline.js" => (SCRIPT, include_bytes!("../console/views/data/timeline.js")),
        "/console/views/data/value.js" => (SCRIPT, include_bytes!("../console/views/data/value.js")),
        "/console/views/guards.js" => (SCRIPT, include_bytes!("../console/views/guards.js")),
        "/console/views/indexes.js" => (SCRIPT, include_bytes!("../console/views/indexes.js")),
        "/console/views/keyspace.js" => (SCRIPT, include_bytes!("../console/views/keyspace.js")),
        "/console/views/load.js" => (SCRIPT, include_bytes!("../console/views/load.js")),
        "/console/views/login.js" => (SCRIPT, include_bytes!("../console/views/login.js")),
        "/console/views/report.js" => (SCRIPT, include_bytes!("../console/views/report.js")),
        "/console/views/review.js" => (SCRIPT, include_bytes!("../console/views/review.js")),
        "/console/views/rules.js" => (SCRIPT, include_bytes!("../console/views/rules.js")),
        "/console/views/rules/editor.js" => (SCRIPT, include_bytes!("../console/views/rules/editor.js")),
        "/console/views/sites.js" => (SCRIPT, include_bytes!("../console/views/sites.js")),
        "/console/views/users.js" => (SCRIPT, include_bytes!("../console/views/users.js")),
        "/console/widgets/bars.js" => (SCRIPT, include_bytes!("../console/widgets/bars.js")),
        "/console/widgets/chart.js" => (SCRIPT, include_bytes!("../console/widgets/chart.js")),
        "/console/widgets/controls.js" => (SCRIPT, include_bytes!("../console/widgets/controls.js")),
        "/console/widgets/decision.js" => (SCRIPT, include_bytes!("../console/widgets/decision.js")),
        "/console/widgets/layout.js" => (SCRIPT, include_bytes!("../console/widgets/layout.js")),
        "/console/widgets/pager.js" => (SCRIPT, include_bytes!("../console/widgets/pager.js")),
        "/console/widgets/remnants.js" => (SCRIPT, include_bytes!("../console/widgets/remnants.js")),
        "/console/widgets/topology.js" => (SCRIPT, include_bytes!("../console/widgets/topology.js")),
        "/console/widgets/values.js" => (SCRIPT, include_bytes!("../console/widgets/values.js")),
        "/console/vendor/uplot/uPlot.min.css" => {
            ("text/css; charset=utf-8", include_bytes!("../console/vendor/uplot/uPlot.min.css"))
        }
        "/console/vendor/uplot/LICENSE" => {
            ("text/plain; charset=utf-8", include_bytes!("../console/vendor/uplot/LICENSE"))
        }
        _ => return None,
    };
    Some(asset)
}
