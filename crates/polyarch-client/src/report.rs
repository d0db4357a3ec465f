//! The description of a report.

use polyarch_model::api::query::{Aggregate, ReportRequest};

use crate::filter::pointer;

/// The groups and measures of [`Find::report`](crate::Find::report). A row has them in the order of these calls.
///
/// ```no_run
/// use polyarch_client::{Filter, ReportOptions};
///
/// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
/// let takings = ReportOptions::new().by("paid:day").zone("Europe/Paris").sum("total").avg("total");
/// for row in client.find("orders", Filter::new()).report(&takings).await? {
///     println!("{:?}: {} orders for {}", row.group[0], row.count, row.values[0]);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct ReportOptions(pub(crate) ReportRequest);

impl ReportOptions {
    /// The count of all matching documents.
    pub fn new() -> Self {
        Self::default()
    }

    /// Divides the groups by the values at a path, or with `:hour`, `:day`, `:week`, `:month` or `:year` by periods.
    pub fn by(mut self, path: &str) -> Self {
        self.0.by.push(pointer(path));
        self
    }

    /// Sets the time zone of the periods in groups and conditions, such as `Europe/Paris`. Default: UTC.
    pub fn zone(mut self, name: &str) -> Self {
        self.0.zone = Some(name.to_owned());
        self
    }

    /// Returns only this many groups: those with the largest first measure, or else the largest count.
    pub fn top(mut self, groups: u32) -> Self {
        self.0.top = Some(groups);
        self
    }

    /// Adds the exact sum of the numbers at a path.
    pub fn sum(self, path: &str) -> Self {
        self.measure(Aggregate::Sum, path)
    }

    /// Adds the average of the numbers at a path.
    pub fn avg(self, path: &str) -> Self {
        self.measure(Aggregate::Avg, path)
    }

    /// Adds the least number or the earliest time at a path.
    pub fn min(self, path: &str) -> Self {
        self.measure(Aggregate::Min, path)
    }

    /// Adds the greatest number or the latest time at a path.
    pub fn max(self, path: &str) -> Self {
        self.measure(Aggregate::Max, path)
    }

    fn measure(mut self, function: Aggregate, path: &str) -> Self {
        self.0.measures.push((function, pointer(path)));
        self
    }
}

impl From<ReportRequest> for ReportOptions {
    fn from(request: ReportRequest) -> Self {
        Self(request)
    }
}
