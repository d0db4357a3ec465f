//! Asks the driver how the node is, as a client would, and keeps what was made of the answer for a moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use polyarch_protocol::client::{AlarmView, Refusal, Response, StatusView};
use polyarch_protocol::condition::ConditionView;
use polyarch_protocol::conflict_rate::ConflictRateView;
use polyarch_protocol::{Input, RequestTag};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout};

use super::families::Measured;
use crate::channels::answers::Answer;
use crate::channels::{ToDriver, ToDriverSender};
use crate::service::Service;

/// How long what was collected counts: so many scrapes cost the driver one question.
const FRESH: Duration = Duration::from_secs(1);
/// A driver that takes longer to answer does not answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Makes the metrics of a node.
pub(crate) struct Collector {
    service: Arc<Service>,
    /// The cluster's name.
    cluster: String,
    /// How many were told.
    alarms: Arc<AtomicU64>,
    latest: Mutex<Latest>,
}

/// What was made of one answer of the driver.
pub(super) struct Collected {
    /// For Prometheus.
    pub(super) metrics: String,
    /// Why the node takes no writes, if it takes none.
    pub(super) writes_refused: Option<String>,
}

struct Latest {
    questions: Questions,
    /// With when; nothing in it when the driver did not answer, which counts as long as an answer does.
    collected: Option<(Instant, Option<Arc<Collected>>)>,
}

impl Collector {
    pub(crate) fn new(service: Arc<Service>, cluster: String, alarms: Arc<AtomicU64>) -> Self {
        let latest = Mutex::new(Latest { questions: Questions::open(&service), collected: None });
        Self { service, cluster, alarms, latest }
    }

    /// How the node is, or was a moment ago; `None` when the driver does not answer.
    pub(super) async fn collect(&self) -> Option<Arc<Collected>> {
        // Whoever comes while the driver is asked waits here, and takes that answer.
        let mut latest = self.latest.lock().await;
        if let Some((at, collected)) = &latest.collected
            && at.elapsed() < FRESH
        {
            return collected.clone();
        }
        let answer = timeout(ANSWER_MAX, latest.questions.ask()).await.ok().flatten();
        let collected = answer.map(|answers| Arc::new(self.measure(&answers)));
        latest.collected = Some((Instant::now(), collected.clone()));
        collected
    }

    fn measure(&self, answers: &Answers) -> Collected {
        let measured = Measured {
            cluster: &self.cluster,
            status: &answers.status,
            condition: &answers.condition,
            conflict_rates: &answers.conflict_rates,
            alarms: &answers.alarms,
            alarms_told: self.alarms.load(Ordering::Relaxed),
            memtable_bytes: self.service.view.records.memtable_bytes(),
            request_bytes: self.service.clients.request_bytes(),
            contested_reads: self.service.contested_reads.load(Ordering::Relaxed),
            latencies: &self.service.latencies,
        };
        Collected { metrics: measured.text(), writes_refused: answers.status.writes_refused.clone() }
    }
}

/// What the driver said.
struct Answers {
    status: Box<StatusView>,
    condition: Box<ConditionView>,
    conflict_rates: Vec<ConflictRateView>,
    /// Those that hold now.
    alarms: Vec<AlarmView>,
}

/// What it has said so far.
#[derive(Default)]
struct Heard {
    status: Option<Box<StatusView>>,
    condition: Option<Box<ConditionView>>,
    conflict_rates: Option<Vec<ConflictRateView>>,
    alarms: Option<Vec<AlarmView>>,
}

impl Heard {
    /// Notes an answer; `false` for a refusal.
    fn note(&mut self, answer: Result<Response, Refusal>) -> bool {
        match answer {
            Ok(Response::Status(status)) => self.status = Some(status),
            Ok(Response::Condition(condition)) => self.condition = Some(condition),
            Ok(Response::ConflictRates(rates)) => self.conflict_rates = Some(rates),
            Ok(Response::Alarms(alarms)) => self.alarms = Some(alarms.into_iter().filter(|a| a.holds).collect()),
            _ => return false,
        }
        true
    }

    /// All of it, or itself as long as something is missing.
    fn whole(self) -> Result<Answers, Self> {
        match self {
            Self {
                status: Some(status),
                condition: Some(condition),
                conflict_rates: Some(rates),
                alarms: Some(alarms),
            } => Ok(Answers { status, condition, conflict_rates: rates, alarms }),
            part => Err(part),
        }
    }
}

/// Questions to the driver, on a stream of their own.
struct Questions {
    driver: ToDriverSender,
    /// The stream's number towards the driver.
    stream: u64,
    answers: mpsc::UnboundedReceiver<Vec<Answer>>,
    /// How often it was asked, which is the number of all of the last questions.
    asked: u64,
    /// What is known of the last questions while they are with the driver. They are not asked again until they are
    /// answered, or they would heap up before a driver that stands still.
    heard: Option<Heard>,
}

impl Questions {
    fn open(service: &Service) -> Self {
        let stream = service.next_stream.fetch_add(1, Ordering::Relaxed);
        let (sender, answers) = mpsc::unbounded_channel();
        // A driver that has ended answers nothing, which is then found out.
        let _ = service.driver.send(ToDriver::OpenClient(stream, sender));
        Self { driver: service.driver.clone(), stream, answers, asked: 0, heard: None }
    }

    /// How the node is, what is out of the ordinary, how often writes conflict, and which alarms hold. `None` when the
    /// driver has ended, or could not answer since the storage failed at that moment. Cancel safe: what is not answered
    /// yet is waited for the next time.
    async fn ask(&mut self) -> Option<Answers> {
        if self.heard.is_none() {
            self.asked += 1;
            let tag = RequestTag { connection: self.stream, request: self.asked };
            let questions = [Input::Status(tag), Input::Condition(tag), Input::ConflictRates(tag)].map(ToDriver::from);
            for question in questions.into_iter().chain([ToDriver::Alarms(tag)]) {
                self.driver.send(question).ok()?;
            }
            self.heard = Some(Heard::default());
        }
        loop {
            let answers = self.answers.recv().await?;
            // Others are of questions that were given up when one of them was refused.
            for (_, answer) in answers.into_iter().filter(|(asked, _)| *asked == self.asked) {
                let mut heard = self.heard.take()?;
                if !heard.note(answer) {
                    return None;
                }
                match heard.whole() {
                    Ok(answers) => return Some(answers),
                    Err(part) => self.heard = Some(part),
                }
            }
        }
    }
}
