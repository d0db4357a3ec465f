//! Prometheus' text exposition format, version 0.0.4.

use std::fmt::{Display, Write as _};

use crate::latency::Histogram;

/// What an answer in this format says of itself.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Families of metrics, one after the other. What each is and means is written once, before its samples.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

/// A family that was begun and has no sample yet.
#[must_use = "a family without a sample shows nothing"]
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'static str,
}

impl Exposition {
    /// A number that only rises while the process lives.
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str) -> Family<'_> {
        self.family(name, "counter", help)
    }

    /// A number that rises and falls.
    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str) -> Family<'_> {
        self.family(name, "gauge", help)
    }

    /// Times in buckets.
    pub(super) fn histogram(&mut self, name: &'static str, help: &'static str) -> Family<'_> {
        self.family(name, "histogram", help)
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }

    /// `help` is one line without a backslash, so nothing in it needs an escape.
    fn family(&mut self, name: &'static str, kind: &str, help: &'static str) -> Family<'_> {
        debug_assert!(!help.contains(['\\', '\n']), "{help}");
        // Writing to a String does not fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Family { text: &mut self.text, name }
    }
}

impl Family<'_> {
    /// The one sample of the family.
    pub(super) fn value(self, value: impl Display) {
        self.labelled(&[], value);
    }

    /// The one sample of the family, with what is said of it.
    pub(super) fn labelled(mut self, labels: &[(&str, &str)], value: impl Display) {
        self.sample("", labels, value);
    }

    /// A sample for each value of a label.
    pub(super) fn by<L: Display, V: Display>(mut self, label: &str, samples: impl IntoIterator<Item = (L, V)>) {
        for (of, value) in samples {
            self.sample("", &[(label, of.to_string().as_str())], value);
        }
    }

    /// The one histogram of the family, in seconds.
    pub(super) fn times(mut self, histogram: &Histogram) {
        self.histogram(&[], histogram);
    }

    /// A histogram for each value of a label, in seconds.
    pub(super) fn times_by(mut self, label: &str, histograms: &[(&str, &Histogram)]) {
        histograms.iter().for_each(|(of, histogram)| self.histogram(&[(label, of)], histogram));
    }

    fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        let mut count = 0;
        for (bound, in_bucket) in histogram.buckets() {
            count += in_bucket;
            self.sample("_bucket", &[labels, &[("le", bound.as_str())]].concat(), count);
        }
        self.sample("_sum", labels, histogram.sum().as_secs_f64());
        self.sample("_count", labels, count);
    }

    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<String> = labels.iter().map(|(label, of)| format!("{label}=\"{}\"", escaped(of))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.text, "{}{suffix}{labels} {value}", self.name);
    }
}

/// A label's value as it stands between quotes.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_family_says_once_what_it_is_and_then_its_samples() {
        let mut text = Exposition::default();
        text.counter("a_total", "How many.").value(18_446_744_073_709_551_615_u64);
        text.gauge("b_seconds", "How long.").by("of", [(1, -0.25), (300, 7.0)]);
        text.gauge("c", "Nobody.").by("of", [("x", 1); 0]);
        let expected = "\
# HELP a_total How many.
# TYPE a_total counter
a_total 18446744073709551615
# HELP b_seconds How long.
# TYPE b_seconds gauge
b_seconds{of=\"1\"} -0.25
b_seconds{of=\"300\"} 7
# HELP c Nobody.
# TYPE c gauge
";
        assert_eq!(text.into_text(), expected);
    }

    #[test]
    fn a_label_cannot_end_its_line_or_its_quotes() {
        let mut text = Exposition::default();
        text.gauge("a", "A name.").labelled(&[("name", "1\\\"} 2\na 3"), ("more", "ä")], 1);
        let sample = text.into_text().lines().skip(2).collect::<Vec<_>>().join("|");
        assert_eq!(sample, r#"a{name="1\\\"} 2\na 3",more="ä"} 1"#);
    }

    #[test]
    fn buckets_of_a_histogram_add_up() {
        let histogram = Histogram::default();
        for micros in [50, 150, 20_000_000] {
            histogram.note(Duration::from_micros(micros));
        }
        let mut text = Exposition::default();
        text.histogram("t_seconds", "How long.").times_by("kind", &[("read", &histogram)]);
        text.histogram("s_seconds", "How long.").times(&histogram);
        let text = text.into_text();
        for line in [
            "# TYPE t_seconds histogram",
            "t_seconds_bucket{kind=\"read\",le=\"0.0001\"} 1",
            "t_seconds_bucket{kind=\"read\",le=\"0.00025\"} 2",
            "t_seconds_bucket{kind=\"read\",le=\"10\"} 2",
            "t_seconds_bucket{kind=\"read\",le=\"+Inf\"} 3",
            "t_seconds_sum{kind=\"read\"} 20.0002",
            "t_seconds_count{kind=\"read\"} 3",
            "s_seconds_bucket{le=\"0.00025\"} 2",
            "s_seconds_count 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in:\n{text}");
        }
    }
}
