//! The conversion of a Redis database into a certified one.

use polyarch_model::api::admin::Command;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::{Refusal, Request, Written};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// The interval of progress reports.
const PROGRESS_MS: u32 = 1_000;

/// The state of an unfinished [`Client::certify_database`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConversionProgress {
    /// The number of keys that are copied.
    pub copied_keys: u64,
    /// The members that have not responded yet. The copy begins when there are none.
    pub awaited: Vec<u32>,
}

/// # Schema: certified Redis databases
impl Client {
    /// Makes a Redis database certified, with the data that it has. The database rejects commands until the call returns.
    /// The call needs [voters](Client::set_voters), every member and the `admin` role. It is safe to repeat, and calls
    /// `report` about once a second.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::NoVoters`], [`Refusal::NoQuorum`] or [`Refusal::MembersMissing`]. After an error that
    /// interrupts the conversion, repeat the call or [cancel](Client::cancel_conversion) it.
    pub async fn certify_database(
        &self,
        database: DatabaseId,
        mut report: impl FnMut(ConversionProgress),
    ) -> Result<Written, Error> {
        let mut command = Command::CertifyDatabase(database);
        loop {
            let request = Request::command(command.clone(), PROGRESS_MS);
            let mut result = self.call(request, written).await;
            // An election or a commit can take longer than the interval.
            if matches!(result, Err(Error::Refused(Refusal::NoQuorum { .. } | Refusal::Undecided | Refusal::Busy))) {
                result = self.administer(command.clone(), written).await;
            }
            match result {
                Err(Error::Refused(Refusal::ConversionRunning { copied_keys, awaited, .. })) => {
                    command = Command::ContinueConversion(database);
                    report(ConversionProgress { copied_keys, awaited });
                }
                result => return result,
            }
        }
    }

    /// Ends an unfinished [`Client::certify_database`], so that the database is active-active again, with all its data.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::NoQuorum`], or [`Refusal::NotForCertified`] if the conversion has finished.
    pub async fn cancel_conversion(&self, database: DatabaseId) -> Result<Written, Error> {
        self.administer(Command::CancelConversion(database), written).await
    }
}
