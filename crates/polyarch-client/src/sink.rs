//! The destination of a call's response. It hides the result's type, so that the retry loop is compiled only once.

use polyarch_model::api::Response;

/// Receives the responses of one call.
pub(crate) trait Sink: Send + Sync {
    /// Stores a response. Returns `false` if it has the wrong type for the request.
    fn put(&mut self, response: Response) -> bool;
}

/// A sink that converts the response to the call's result.
pub(crate) struct Slot<T> {
    extract: fn(Response) -> Option<T>,
    value: Option<T>,
}

impl<T> Slot<T> {
    pub(crate) fn new(extract: fn(Response) -> Option<T>) -> Self {
        Self { extract, value: None }
    }

    /// The result of a call that has succeeded.
    pub(crate) fn into_value(self) -> T {
        self.value.expect("a call succeeds only after its sink has accepted a response")
    }
}

impl<T: Send + Sync> Sink for Slot<T> {
    fn put(&mut self, response: Response) -> bool {
        self.value = (self.extract)(response);
        self.value.is_some()
    }
}
