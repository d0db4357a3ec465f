//! `MULTI`, `EXEC`, `DISCARD` and `WATCH`. A transaction is one request to the node.

use bytes::Bytes;
use polyarch_model::api::Request;
use polyarch_model::api::redis::{COMMANDS_MAX, Commands, Mode};
use polyarch_node::work_on;
use polyarch_redis::{Arguments, ErrorReply, Invocation, KeySpec, Value, command_named};

use super::replies::{Layout, Step};
use super::{Session, replication};
use crate::errors::refused;
use crate::parser::{RequestLimits, memory_bytes};
use crate::table::{Control, Handler, PubSub, Spec};

/// The memory of the queued commands: their arguments, and the overhead of a million commands.
const QUEUED_BYTES_MAX: usize = 512 << 20;
/// The same for the replies that the gateway makes.
const LOCAL_BYTES_MAX: usize = 16 << 20;
/// What a command counts for its reply, if the gateway makes that.
const LOCAL_REPLY_BYTES: usize = 16 << 10;
/// The same for `CLIENT LIST`, `PUBSUB` and `SLOWLOG GET`.
const LISTING_REPLY_BYTES: usize = 1 << 20;

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Queue {
    commands: Vec<(&'static Spec, Vec<Bytes>)>,
    bytes: usize,
    argument_bytes: usize,
    local_bytes: usize,
    /// Whether a command could not be queued, so that `EXEC` fails.
    has_failed: bool,
}

/// A pub/sub command, which runs after the rest of its transaction.
struct QueuedPubSub {
    index: usize,
    name: &'static str,
    command: PubSub,
    request: Vec<Bytes>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Watch {
    #[default]
    None,
    Active,
    /// The node rejected a `WATCH`. A client that pipelines does not know that yet, and its `EXEC` must not run unguarded.
    Rejected,
}

impl Queue {
    /// Whether a command is queued instead of run.
    pub(super) fn takes(spec: &Spec) -> bool {
        !matches!(spec.handler, Handler::Control(Control::Exec | Control::Discard | Control::Quit | Control::Reset))
    }

    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + self.local_bytes
    }

    fn pubsub_commands(&self) -> Vec<QueuedPubSub> {
        let queued = self.commands.iter().enumerate().filter_map(|(index, (spec, request))| {
            let Handler::Control(Control::PubSub(command)) = spec.handler else { return None };
            Some(QueuedPubSub { index, name: spec.name, command, request: request.clone() })
        });
        queued.collect()
    }

    /// Counts a command, and returns the error if the transaction exceeds a limit with it.
    fn count(&mut self, spec: &Spec, request: &[Bytes]) -> Option<ErrorReply> {
        self.bytes += memory_bytes(request);
        self.argument_bytes += request.iter().map(Bytes::len).sum::<usize>();
        let RequestLimits { bytes_max, .. } = RequestLimits::AUTHENTICATED;
        self.local_bytes += reply_bytes(spec, request);
        let excess = if self.commands.len() >= COMMANDS_MAX {
            format!("has more than {COMMANDS_MAX} commands")
        } else if self.argument_bytes > bytes_max {
            format!("has more than {bytes_max} bytes of arguments")
        } else if self.bytes > QUEUED_BYTES_MAX {
            format!("uses more than {QUEUED_BYTES_MAX} bytes")
        } else if self.local_bytes > LOCAL_BYTES_MAX {
            "has too many commands about the connection or the server".to_owned()
        } else {
            return None;
        };
        Some(ErrorReply::new(format_args!("the transaction {excess}; split it")))
    }

    /// Frees the commands, because `EXEC` will not run them.
    fn fail(&mut self) {
        work_on(self.bytes, || *self = Self { has_failed: true, ..Self::default() });
    }
}

impl Session<'_> {
    /// Adds a command to the open transaction.
    pub(super) fn enqueue(&mut self, spec: &'static Spec, request: Vec<Bytes>) -> Result<Value, ErrorReply> {
        let queue = self.queue.get_or_insert_default();
        if let Handler::Control(control) = spec.handler
            && !matches!(control, Control::Unwatch | Control::Wait | Control::PubSub(_))
        {
            queue.fail();
            return Err(ErrorReply::new(format_args!("Command '{}' not allowed inside a transaction", spec.name)));
        }
        if !queue.has_failed {
            if let Some(error) = queue.count(spec, &request) {
                queue.fail();
                self.report_large_request(&request, error.text().trim_start_matches("ERR "));
                return Err(error);
            }
            queue.commands.push((spec, request));
        }
        Ok(Value::status("QUEUED"))
    }

    /// Raises the alarm for a request that the node never receives.
    pub(crate) fn report_large_request(&self, request: &[Bytes], reason: &str) {
        let starts_with_key = |spec: &polyarch_redis::Spec| matches!(spec.keys, KeySpec::Arguments { first: 1, .. });
        let has_key = request.first().and_then(|name| command_named(name)).is_some_and(starts_with_key);
        let key = request.get(1).filter(|_| has_key).cloned().unwrap_or_default();
        if let Ok(node) = self.node() {
            node.report_large_request(self.client.database, &key, reason);
        }
    }

    pub(super) fn multi(&mut self) -> Result<Value, ErrorReply> {
        self.queue = Some(Queue::default());
        Ok(Value::OK)
    }

    pub(super) async fn discard(&mut self) -> Result<Value, ErrorReply> {
        self.queue.take().ok_or(ErrorReply::fixed("ERR DISCARD without MULTI"))?;
        Ok(self.unwatch().await)
    }

    /// Handles a request that cannot even be queued, and returns its reply.
    pub(super) async fn fail_transaction(&mut self, request: &[Bytes], error: ErrorReply) -> ErrorReply {
        self.queue.iter_mut().for_each(Queue::fail);
        match request[0].eq_ignore_ascii_case(b"exec") && self.discard().await.is_ok() {
            true => ErrorReply::with_code("EXECABORT", format_args!("Transaction discarded because of: {error}")),
            false => error,
        }
    }

    pub(super) async fn exec(&mut self) -> Result<(), ErrorReply> {
        let queue = self.queue.take().ok_or(ErrorReply::fixed("ERR EXEC without MULTI"))?;
        if queue.has_failed || self.watch == Watch::Rejected {
            self.unwatch().await;
            return Err(ErrorReply::fixed("EXECABORT Transaction discarded because of previous errors."));
        }
        let pubsub = work_on(queue.bytes, || queue.pubsub_commands());
        let changes_client =
            !pubsub.is_empty() || queue.commands.iter().any(|(spec, _)| matches!(spec.handler, Handler::Local(_)));
        let before = changes_client.then(|| self.client.clone());
        let (request, layout) = work_on(queue.bytes, || self.request_of(queue));
        let Some(before) = before else { return self.send(request, layout).await };
        // `SELECT` takes effect only if the transaction runs.
        let result = self.node()?.call(Request::Redis(request)).await;
        let mut value = self.replies.value_of(result, layout);
        if !matches!(value, Value::Array(_)) {
            self.client = before;
        }
        self.collect_replies().await;
        let confirmations = match &mut value {
            Value::Array(replies) => self.run_pubsub_commands(pubsub, replies).await,
            _ => Vec::new(),
        };
        self.reply(Ok(value));
        confirmations.iter().for_each(|value| self.replies.push_out_of_band(value, self.client.is_resp3));
        Ok(())
    }

    /// Fills in the replies of a transaction that has run. Returns the confirmations after the first of each command.
    async fn run_pubsub_commands(&mut self, commands: Vec<QueuedPubSub>, replies: &mut [Value]) -> Vec<Value> {
        let mut confirmations = Vec::new();
        for QueuedPubSub { index, name, command, request } in commands {
            let result = self.pubsub(command, Arguments::new(name, &request)).await;
            let mut values = result.unwrap_or_else(|error| vec![Value::Error(error)]);
            replies[index] = values.remove(0);
            confirmations.append(&mut values);
        }
        confirmations
    }

    fn request_of(&mut self, queue: Queue) -> (Commands, Layout) {
        let mut invocations = Vec::with_capacity(queue.commands.len());
        let steps = queue.commands.into_iter().map(|(spec, request)| {
            let arguments = Arguments::new(spec.name, &request);
            let step = match spec.handler {
                Handler::Data(data, databases) => databases
                    .invoke(data, request)
                    .and_then(|invocation| self.append_to(&mut invocations, invocation, databases))
                    .map(|()| Step::Sent(invocations.len() - 1)),
                Handler::Local(run) => run(&mut self.client, arguments).map(Step::Local),
                Handler::Control(Control::Wait) => replication::reply_without_waiting(arguments).map(Step::Local),
                Handler::Control(_) => Ok(Step::Local(Value::OK)),
            };
            step.unwrap_or_else(|error| Step::Local(Value::Error(error)))
        });
        let layout = Layout::Transaction(steps.collect());
        let mode = if std::mem::take(&mut self.watch) == Watch::None { Mode::Transaction } else { Mode::Watched };
        (Commands::of(mode, invocations), layout)
    }

    pub(super) async fn watch(&mut self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let mode = if self.watch == Watch::None { Mode::Watch } else { Mode::WatchMore };
        let read = Invocation::new([Bytes::from("exists")].into_iter().chain(arguments.all[1..].iter().cloned()))?;
        let result = self.node()?.call(Request::Redis(Commands::of(mode, vec![(self.client.database, read)]))).await;
        self.watch = if result.is_ok() && self.watch != Watch::Rejected { Watch::Active } else { Watch::Rejected };
        result.map(|_| Value::OK).map_err(refused)
    }

    pub(super) async fn unwatch(&mut self) -> Value {
        if std::mem::take(&mut self.watch) != Watch::None
            && let Ok(node) = self.node()
        {
            // This only frees memory: the next watch replaces the old one in any case.
            drop(node.send(Request::Redis(Commands::unwatch())).await);
        }
        Value::OK
    }
}

/// What a queued command counts for a reply that the gateway makes.
fn reply_bytes(spec: &Spec, request: &[Bytes]) -> usize {
    if !matches!(spec.handler, Handler::Local(_) | Handler::Control(Control::PubSub(PubSub::Count))) {
        return 0;
    }
    match (spec.name, Arguments::new(spec.name, request).keyword(1).as_str()) {
        ("client", "list") | ("pubsub", _) | ("slowlog", "get") => LISTING_REPLY_BYTES,
        _ => LOCAL_REPLY_BYTES,
    }
}
