//! The destination of a call's response. It hides the result's type, so that the retry loop is compiled only once.

use polyarch_model::client::{Response, ResponseV3};

/// Receives the responses of one call.
pub(crate) trait Sink: Send + Sync {
    /// Stores a response. Returns `false` if it has the wrong type for the request.
    fn put(&mut self, response: ResponseV3) -> bool;
}

/// A sink that converts the response to the call's result.
pub(crate) struct Slot<T, R = Response> {
    extract: fn(R) -> Option<T>,
    value: Option<T>,
}

impl<T, R> Slot<T, R> {
    pub(crate) fn new(extract: fn(R) -> Option<T>) -> Self {
        Self { extract, value: None }
    }

    /// The result of a call that has succeeded.
    pub(crate) fn into_value(self) -> T {
        self.value.expect("a call succeeds only after its sink has accepted a response")
    }
}

impl<T: Send + Sync> Sink for Slot<T> {
    fn put(&mut self, response: ResponseV3) -> bool {
        let (ResponseV3::Frozen(response) | ResponseV3::Documents(response, _) | ResponseV3::Remnants(response, ..)) =
            response
        else {
            return false;
        };
        self.value = (self.extract)(response);
        self.value.is_some()
    }
}

impl<T: Send + Sync> Sink for Slot<T, ResponseV3> {
    fn put(&mut self, response: ResponseV3) -> bool {
        self.value = (self.extract)(response);
        self.value.is_some()
    }
}
