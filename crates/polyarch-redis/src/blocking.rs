//! What blocking commands share. Such a command is one attempt, and the client's node repeats it.

use bytes::Bytes;

use crate::{Arguments, ErrorReply, Value};

/// Parses a timeout in seconds, which can have a fraction. 0 means no timeout.
pub(crate) fn timeout_ms(seconds: &[u8], now_ms: u64) -> Result<u64, ErrorReply> {
    let seconds = str::from_utf8(seconds).ok().and_then(|text| text.parse::<f64>().ok());
    let Some(ms) = seconds.filter(|seconds| !seconds.is_nan()).map(|seconds| (seconds * 1000.0).ceil()) else {
        return Err(ErrorReply::fixed("ERR timeout is not a float or out of range"));
    };
    if ms < 0.0 {
        return Err(ErrorReply::fixed("ERR timeout is negative"));
    }
    if ms + now_ms as f64 >= i64::MAX as f64 {
        return Err(ErrorReply::fixed("ERR timeout is out of range"));
    }
    Ok(ms as u64)
}

impl Arguments<'_> {
    /// The result of an attempt that has found nothing. `otherwise` is the reply where a command cannot block.
    pub(crate) fn block(self, timeout_ms: u64, retry: Vec<Bytes>, otherwise: Value) -> Value {
        if self.context.can_block { Value::Blocked { timeout_ms, retry } } else { otherwise }
    }
}
