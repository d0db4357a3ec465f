//! Encoding of measured values with `prometheus-client`, in the Prometheus text format 0.0.4.
//!
//! The crate's OpenMetrics encoder is not used: it writes `le="1.0"` for `le="1"`, which would rename those series.

use std::fmt::{self, Display};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};

use crate::telemetry::latency::Histogram;

pub(super) use prometheus_text::CONTENT_TYPE;

/// The metrics of one scrape.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    /// The name, the help text and the samples of each family.
    families: Vec<(&'static str, &'static str, Samples)>,
    /// The label of the following samples, unless they are the root's.
    pub(super) placement: Option<String>,
}

/// A metric family that has no samples yet. Each value `V` becomes a metric `M`.
#[must_use = "a family is registered only with its samples"]
pub(super) struct Family<'a, V, M> {
    exposition: &'a mut Exposition,
    name: &'static str,
    help: &'static str,
    metric: fn(V) -> M,
}

impl Exposition {
    /// A counter. `name` is the name of the series and ends in `_total`.
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str) -> Family<'_, u64, ConstCounter> {
        // The encoder appends the suffix.
        let name = name.strip_suffix("_total").expect("a counter's name ends in `_total`");
        Family { exposition: self, name, help, metric: ConstCounter::new }
    }

    pub(super) fn gauge<V>(&mut self, name: &'static str, help: &'static str) -> Family<'_, V, ConstGauge<V>> {
        Family { exposition: self, name, help, metric: ConstGauge::new }
    }

    /// A histogram of durations, in seconds.
    pub(super) fn histogram<'h>(
        &mut self,
        name: &'static str,
        help: &'static str,
    ) -> Family<'_, &'h Histogram, Buckets> {
        Family { exposition: self, name, help, metric: Buckets::of }
    }

    pub(super) fn into_text(self) -> String {
        let mut registry = Registry::default();
        for (name, help, samples) in self.families {
            // The registry appends a full stop.
            registry.register(name, help.trim_end_matches('.'), samples);
        }
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).expect("a String accepts all text, and sizes fit in an i64");
        text
    }
}

impl<V, M: Metric + TypedMetric> Family<'_, V, M> {
    /// Registers one sample without labels.
    pub(super) fn value(self, value: V) {
        self.register([(Labels::new(), value)]);
    }

    /// Registers one sample for each value of a label.
    pub(super) fn by<L: Display>(self, label: &'static str, samples: impl IntoIterator<Item = (L, V)>) {
        self.register(samples.into_iter().map(|(of, value)| (vec![(label, of.to_string())], value)));
    }

    /// Registers a group of samples for each value of the first label, with one sample for each value of the second.
    pub(super) fn by_two<L: Display, G: IntoIterator<Item = (L, V)>>(
        self,
        [first, second]: [&'static str; 2],
        groups: impl IntoIterator<Item = (&'static str, G)>,
    ) {
        self.register(groups.into_iter().flat_map(|(group, samples)| {
            samples
                .into_iter()
                .map(move |(of, value)| (vec![(first, group.to_owned()), (second, of.to_string())], value))
        }));
    }

    /// Registers samples that each have a value for every label.
    pub(super) fn by_all<const N: usize>(
        self,
        labels: [&'static str; N],
        samples: impl IntoIterator<Item = ([String; N], V)>,
    ) {
        self.register(samples.into_iter().map(|(of, value)| (labels.into_iter().zip(of).collect(), value)));
    }

    fn register(self, samples: impl IntoIterator<Item = (Labels, V)>) {
        let Exposition { families, placement } = self.exposition;
        let index = families.iter().position(|(name, ..)| *name == self.name).unwrap_or_else(|| {
            families.push((self.name, self.help, Samples { kind: M::TYPE, all: Vec::new() }));
            families.len() - 1
        });
        for (mut labels, value) in samples {
            labels.extend(placement.clone().map(|name| ("placement", name)));
            families[index].2.all.push((labels, Box::new((self.metric)(value))));
        }
    }
}

type Labels = Vec<(&'static str, String)>;

/// The samples of a family. The crate's own `Family` holds only mutable metrics, in an unspecified order.
#[derive(Debug)]
struct Samples {
    kind: MetricType,
    all: Vec<(Labels, Box<dyn Metric>)>,
}

impl EncodeMetric for Samples {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        self.all.iter().try_for_each(|(labels, metric)| metric.as_ref().encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}

/// A snapshot of a [`Histogram`]. Requests do not record into the crate's own histogram, because it takes a lock.
#[derive(Debug)]
pub(super) struct Buckets {
    counts: Vec<(f64, u64)>,
    sum_seconds: f64,
}

impl Buckets {
    fn of(histogram: &Histogram) -> Self {
        Self { counts: histogram.buckets().collect(), sum_seconds: histogram.sum().as_secs_f64() }
    }
}

impl TypedMetric for Buckets {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Buckets {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let count = self.counts.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum_seconds, count, &self.counts, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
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
b_seconds{of=\"300\"} 7.0
# HELP c Nobody.
# TYPE c gauge
";
        assert_eq!(text.into_text(), expected);
    }

    #[test]
    fn a_label_cannot_end_its_line_or_its_quotes() {
        let mut text = Exposition::default();
        text.gauge("a", "A name.").by_all(["name", "more"], [(["1\\\"} 2\na 3", "ä"].map(String::from), 1)]);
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
        text.histogram("t_seconds", "How long.").by("kind", [("read", &histogram)]);
        text.histogram("s_seconds", "How long.").value(&histogram);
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

    #[test]
    fn bucket_labels_are_those_of_the_released_series() {
        let mut text = Exposition::default();
        text.histogram("t_seconds", "How long.").value(&Histogram::default());
        let text = text.into_text();
        let bounds: Vec<_> = text.lines().filter_map(|line| line.split('"').nth(1)).collect();
        let expected = "0.0001 0.00025 0.0005 0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 2.5 5 10 +Inf";
        assert_eq!(bounds.join(" "), expected);
    }
}
