//! The script that the driver runs, as other threads and members see it: `SCRIPT KILL` and the alarm `slow-script`.
//!
//! Nothing here waits for the driver, because a script occupies it.

mod state;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_lua::{Interpreter, Interrupt, ScriptCache};
use polyarch_model::api::event::Event;
use polyarch_protocol::call::{CallBody, KillOutcome, ScriptCall};
use polyarch_redis::{Host, Script, Scripts, Stop, Value, echoed};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::warn;

use crate::channels::call_router::CallRouter;
use crate::channels::{ToDriver, ToDriverSender};
use crate::random::random_u64;
use state::State;

/// How long a kill waits for the responses of other members.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);
/// The most calls of other members that wait. Further ones are dropped.
const CALLS_MAX: usize = 1_024;

pub(crate) struct ScriptRuns {
    server_id: u32,
    /// Added to the number of a connection, so that its id is unique in the cluster.
    first_id: u64,
    state: Mutex<State>,
    interrupt: Arc<Interrupt>,
    router: Arc<CallRouter>,
    driver: ToDriverSender,
    /// The kills of this node's clients that wait for other members.
    kills: Mutex<HashMap<u64, mpsc::Sender<(u32, KillOutcome)>>>,
}

/// An interpreter that reports its runs.
pub(crate) struct Supervised {
    interpreter: Interpreter,
    runs: Arc<ScriptRuns>,
    request_start: Instant,
}

impl ScriptRuns {
    pub(crate) fn new(server_id: u32, router: Arc<CallRouter>, driver: ToDriverSender) -> Self {
        Self {
            server_id,
            first_id: random_u64(),
            state: Mutex::default(),
            interrupt: Arc::default(),
            router,
            driver,
            kills: Mutex::default(),
        }
    }

    pub(crate) fn supervise(self: &Arc<Self>, interpreter: Interpreter) -> Supervised {
        let interpreter = interpreter.with_interrupt(self.interrupt.clone());
        Supervised { interpreter, runs: self.clone(), request_start: Instant::now() }
    }

    /// Records that a connection sends a script, and returns its id.
    pub(crate) fn add_connection(&self, number: u64) -> u64 {
        let id = self.first_id.wrapping_add(number);
        self.state.lock().connected.insert(id);
        id
    }

    /// Records that a client has left. If it `has_unanswered` requests, any member may still have its scripts.
    pub(crate) fn remove_connection(&self, number: u64, has_unanswered: bool) {
        let id = self.first_id.wrapping_add(number);
        let has_sent_scripts = self.state.lock().connected.remove(&id);
        if has_sent_scripts && has_unanswered {
            self.state.lock().note_departure(id, Instant::now());
            self.router.notify_members(&CallBody::Script(ScriptCall::ClientLeft(id)));
        }
    }

    /// Ends the running scripts of a user, or with `None` those of all users, at all reachable members. Returns the members
    /// that have not responded instead, if no script was ended.
    pub(crate) async fn kill(&self, user: Option<&str>) -> Result<KillOutcome, Vec<u32>> {
        let id = random_u64();
        let deadline = Instant::now() + KILL_TIMEOUT;
        let (sender, mut responses) = mpsc::channel(CALLS_MAX);
        self.kills.lock().retain(|_, sender| !sender.is_closed());
        self.kills.lock().insert(id, sender);
        let call = CallBody::Script(ScriptCall::Kill { id, user: user.map(str::to_owned) });
        let mut silent = self.router.notify_members(&call);
        let mut outcome = self.kill_here(user).await;
        while outcome != KillOutcome::Killed && !silent.is_empty() {
            let Ok(Some((member, result))) = timeout_at(deadline, responses.recv()).await else { return Err(silent) };
            silent.retain(|other| *other != member);
            outcome = outcome.max(result);
        }
        Ok(outcome)
    }

    /// Raises the alarm at all members if the running script is slow. The caller repeats this during a stall.
    pub(crate) fn report_if_slow(&self) {
        let Some((source, user)) = self.state.lock().slow_run(Instant::now()) else { return };
        let script = ScriptCache::name_of(&source);
        if let Some(alarm) = self.note_slow(self.server_id, &script, &user) {
            // The driver can log the event only after the script.
            warn!("{alarm}");
            // The driver may have stopped.
            let _ = self.driver.send(ToDriver::LogEvent(alarm));
        }
        self.router.notify_members(&CallBody::Script(ScriptCall::Slow { script, user }));
    }

    /// The alarms for the slow scripts of all members.
    pub(crate) fn alarms(&self) -> Vec<Event> {
        self.state.lock().alarms(Instant::now())
    }

    /// Whether a slow script occupies this node's driver.
    pub(crate) fn is_held_up(&self) -> bool {
        self.state.lock().has_alarm(self.server_id)
    }

    /// Handles the calls of other members. Runs until it is cancelled.
    pub(crate) async fn serve(self: Arc<Self>) {
        let (sender, mut calls) = mpsc::channel(CALLS_MAX);
        self.router.pass_script_calls(sender);
        while let Some((member, call)) = calls.recv().await {
            match call {
                ScriptCall::Kill { id, user } => {
                    let outcome = self.kill_here(user.as_deref()).await;
                    self.router.notify(member, CallBody::Script(ScriptCall::Killed(id, outcome)));
                }
                ScriptCall::Killed(id, outcome) => {
                    // The kill may have ended.
                    let _ = self.kills.lock().get(&id).map(|kill| kill.try_send((member, outcome)));
                }
                ScriptCall::ClientLeft(id) => self.state.lock().note_departure(id, Instant::now()),
                ScriptCall::Slow { script, user } => _ = self.note_slow(member, &script, &user),
                _ => {}
            }
        }
    }

    async fn kill_here(&self, user: Option<&str>) -> KillOutcome {
        let Some(killable_at) = self.state.lock().killable_at() else { return KillOutcome::NotBusy };
        sleep_until(killable_at).await;
        let mut state = self.state.lock();
        let outcome = state.kill(user, Instant::now());
        if outcome == KillOutcome::Killed {
            // With the lock held, the flag cannot reach a later script.
            self.interrupt.raise();
        }
        outcome
    }

    /// Returns the alarm if it is new.
    fn note_slow(&self, server_id: u32, script: &str, user: &[u8]) -> Option<Event> {
        let alarm = Event::SlowScript {
            server_id,
            script: echoed(script.as_bytes()).to_string(),
            user: echoed(user).to_string(),
        };
        self.state.lock().note_alarm(server_id, alarm.clone(), Instant::now()).then_some(alarm)
    }
}

impl Scripts for Supervised {
    fn start_request(&mut self) {
        self.request_start = Instant::now();
        self.interpreter.start_request();
    }

    fn elapsed(&self) -> Duration {
        self.interpreter.elapsed()
    }

    fn load(&mut self, source: &Bytes) -> Result<Value, Stop> {
        self.interpreter.load(source)
    }

    fn run(&mut self, script: &Script<'_>, host: &mut dyn Host) -> Result<Value, Stop> {
        self.runs.state.lock().start(script, self.request_start)?;
        let result = self.interpreter.run(script, host);
        let mut state = self.runs.state.lock();
        self.runs.interrupt.clear();
        state.end(result, self.runs.server_id)
    }
}

impl std::fmt::Debug for Supervised {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.interpreter.fmt(f)
    }
}
