//! Calls with the requests of client protocol 3. They are reads that any node can serve, so they need no routing.

use std::pin::Pin;
use std::sync::Arc;

use polyarch_model::client::{ClientRequest, Refusal, RequestV3, ResponseV3};
use polyarch_model::limits::wire::FRAME_BYTES_MAX;

use super::Course;
use crate::client::Client;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::link::{Link, MISMATCH, Unanswered};

/// A response with the index and the link of its node.
type Responded = Result<(usize, Arc<Link>, ResponseV3), Error>;

impl Client {
    /// Sends a read. `extract` converts the response, and returns `None` for a response of the wrong type.
    pub(crate) async fn read_v3<T>(
        &self,
        request: RequestV3,
        extract: fn(ResponseV3) -> Option<T>,
    ) -> Result<T, Error> {
        let (index, link, response) = self.start_v3(request).await?;
        extract(response).ok_or_else(|| {
            link.end_garbled(MISMATCH);
            Error::Protocol { node: self.nodes.address(index).clone(), cause: MISMATCH.to_owned() }
        })
    }

    /// Boxed, so that the loop is compiled in this crate and not in each caller.
    fn start_v3(&self, request: RequestV3) -> Pin<Box<dyn Future<Output = Responded> + Send + Sync + '_>> {
        Box::pin(self.send_v3(request))
    }

    /// Sends a read until a node responds to it.
    async fn send_v3(&self, request: RequestV3) -> Responded {
        let since = request.class().since;
        let token = self.seen.as_ref().and_then(|seen| seen.token());
        let mut request = ClientRequest { id: 0, wait_ms: 0, token, request };
        let deadline = &mut Deadline::start(self.timeout);
        let nodes = &*self.nodes;
        let mut course = Course { nodes, deadline, is_write: false, setbacks: 0, behind: Vec::new(), detour: None };
        loop {
            let (index, link) = course.link().await?;
            if since > link.version() {
                let feature = format!("the node at {} runs an older release, so this request", nodes.address(index));
                course.take_detour(index, Refusal::UpgradeNotFinished { feature })?;
                continue;
            }
            request.wait_ms = course.wait_ms(&link);
            match link.call_v3(&mut request, course.deadline).await {
                Ok(Ok(response)) => return Ok((index, link, response)),
                Ok(Err(refusal)) => course.refused(index, &link, refusal).await?,
                Err(Unanswered::TooLong(len)) => {
                    return Err(Error::Refused(Refusal::WriteTooLong { len: len as u64, max: FRAME_BYTES_MAX as u64 }));
                }
                Err(unanswered) => course.setback(index, &link, unanswered).await?,
            }
        }
    }
}
