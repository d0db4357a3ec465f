//! The node's event log, newest last.
//!
//! It is kept in memory and in two files in the data directory, `events.jsonl` and its predecessor `events.1.jsonl`,
//! with one JSON object per line. It is only a convenience for operators: it is not synced, and the cluster loses
//! nothing if it cannot be written.
//!
//! The log also provides the start times of the active alarms. The replica and the driver determine which alarms are
//! active.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use polyarch_model::api::event::Event;
use polyarch_model::api::{AlarmView, EventView};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

/// Operators filter their logs by this name, so it does not follow the module path.
const LOG_TARGET: &str = "polyarch_node::events";

/// Events kept in memory.
const EVENTS_MAX: usize = 1_000;
/// The file is rotated at this size.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The same alarm is not recorded again within this time, because a rejected node keeps dialling.
const REPEAT_MS: u64 = 60_000;
/// The most characters of an event that are kept; a custom topology may be long.
const TEXT_CHARS_MAX: usize = 4_096;
/// The number of recent events that are searched for a repeat.
const REPEATS_AMONG: usize = 32;
/// One-time alarms. They leave no state that shows whether an operator has dealt with them.
const ONE_TIME_ALARMS: [&str; 13] = [
    "backup-gap",
    "refused",
    "epoch-closed",
    "rule-failed",
    "many-siblings",
    "stamp-ahead",
    "late-write",
    "creation-dropped",
    "creation-renamed",
    "certified-branch",
    "redis-limit",
    "slow-script",
    "write-malformed",
];
/// How long a one-time alarm is listed among the alarms.
const ONE_TIME_LISTED_MS: u64 = 24 * 60 * 60 * 1_000;

/// One line of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Line {
    time_ms: u64,
    alarm: bool,
    text: String,
    /// [`Event::name`]; version 0.1 wrote none.
    #[serde(default)]
    name: String,
}

#[derive(Debug)]
pub(crate) struct EventLog {
    recent: VecDeque<Line>,
    path: PathBuf,
    /// `None` after a failed write.
    file: Option<File>,
    bytes: u64,
    alarm_count: Arc<AtomicU64>,
}

impl EventLog {
    /// Reads the events that earlier processes recorded in this directory.
    pub(crate) fn open(data_dir: &Path) -> Self {
        let path = data_dir.join("events.jsonl");
        let mut event_log = Self { recent: VecDeque::new(), path, file: None, bytes: 0, alarm_count: Arc::default() };
        let opened = event_log.read_back().and_then(|()| event_log.open_file());
        if let Err(error) = opened {
            warn!(target: LOG_TARGET, path = %event_log.path.display(), %error, "events are kept in memory only");
        }
        event_log
    }

    /// Records an event and logs it.
    pub(crate) fn log(&mut self, event: &Event) {
        let (alarm, text) = (event.is_alarm(), event.to_string());
        match alarm {
            true => warn!(target: LOG_TARGET, alarm = event.name(), "{text}"),
            false => info!(target: LOG_TARGET, "{text}"),
        }
        let text = shortened(text);
        let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let is_repeat = |logged: &Line| logged.text == text && time_ms.saturating_sub(logged.time_ms) < REPEAT_MS;
        if alarm && self.recent.iter().rev().take(REPEATS_AMONG).any(is_repeat) {
            return;
        }
        self.alarm_count.fetch_add(u64::from(alarm), Ordering::Relaxed);
        let line = Line { time_ms, alarm, text, name: event.name().to_owned() };
        if let Err(error) = self.write(&line) {
            self.file = None;
            warn!(target: LOG_TARGET, path = %self.path.display(), %error, "events are kept in memory only");
        }
        self.keep(line);
    }

    /// The number of alarms that this process has recorded. The shared counter also reflects later alarms.
    pub(crate) fn alarm_count(&self) -> Arc<AtomicU64> {
        self.alarm_count.clone()
    }

    /// The last events, newest last.
    pub(crate) fn last(&self, limit: usize) -> Vec<EventView> {
        let view = |line: &Line| EventView { time_ms: line.time_ms, alarm: line.alarm, text: line.text.clone() };
        self.recent.iter().skip(self.recent.len().saturating_sub(limit)).map(view).collect()
    }

    /// The active alarms with their start times, and the last one-time alarm of each name.
    pub(crate) fn alarms(&self, holding: &[Event], now_ms: u64) -> Vec<AlarmView> {
        let view = |event: &Event| {
            let alarm = active_alarm(event);
            AlarmView { since_ms: self.logged_ms(&alarm.name, &alarm.text), ..alarm }
        };
        let is_listed = |line: &&Line| now_ms.saturating_sub(line.time_ms) < ONE_TIME_LISTED_MS;
        let one_time = ONE_TIME_ALARMS.iter().filter_map(|name| self.alarms_of(name).next()).filter(is_listed);
        let one_time_view = |line: &Line| {
            let (name, text) = (line.name.clone(), line.text.clone());
            AlarmView { name, since_ms: Some(line.time_ms), text, holds: false }
        };
        holding.iter().map(view).chain(one_time.map(one_time_view)).collect()
    }

    /// When an alarm was last logged. Without an exact match it uses the alarm's name, because numbers in the text
    /// change.
    fn logged_ms(&self, name: &str, text: &str) -> Option<u64> {
        let logged = self.alarms_of(name).find(|line| line.text == text);
        logged.or_else(|| self.alarms_of(name).next()).map(|line| line.time_ms)
    }

    /// The alarms of a name, newest first.
    fn alarms_of(&self, name: &str) -> impl Iterator<Item = &Line> {
        self.recent.iter().rev().filter(move |line| line.alarm && line.name == name)
    }

    fn keep(&mut self, line: Line) {
        if self.recent.len() == EVENTS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(line);
    }

    fn before(&self) -> PathBuf {
        self.path.with_file_name("events.1.jsonl")
    }

    fn read_back(&mut self) -> io::Result<()> {
        for path in [self.before(), self.path.clone()] {
            let file = match File::open(path) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            for line in BufReader::new(io::Read::take(file, 2 * FILE_BYTES_MAX)).split(b'\n') {
                // A crash may have truncated a line, or left arbitrary bytes.
                if let Ok(line) = serde_json::from_slice(&line?) {
                    self.keep(line);
                }
            }
        }
        Ok(())
    }

    fn open_file(&mut self) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.create(true).read(true).append(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.open(&self.path)?;
        self.bytes = file.metadata()?.len();
        if self.bytes > 0 {
            // Terminates a truncated last line.
            let mut last = [0];
            file.seek(SeekFrom::End(-1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
            }
        }
        self.file = Some(file);
        Ok(())
    }

    fn write(&mut self, line: &Line) -> io::Result<()> {
        if self.bytes >= FILE_BYTES_MAX && self.file.is_some() {
            std::fs::rename(&self.path, self.before())?;
            self.open_file()?;
        }
        let Some(file) = &mut self.file else { return Ok(()) };
        let mut text = serde_json::to_string(line)?;
        text.push('\n');
        file.write_all(text.as_bytes())?;
        self.bytes += text.len() as u64;
        Ok(())
    }
}

/// An active alarm, without the time at which it began.
pub(crate) fn active_alarm(event: &Event) -> AlarmView {
    AlarmView { name: event.name().to_owned(), since_ms: None, text: shortened(event.to_string()), holds: true }
}

/// Truncates a text to the length that is kept.
fn shortened(text: String) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Hlc, Origin};

    use super::*;

    fn linked(server_id: u32) -> Event {
        Event::Linked { server_id }
    }

    #[test]
    fn events_survive_a_restart_and_a_truncated_line() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut event_log = EventLog::open(directory.path());
        event_log.log(&linked(2));
        event_log.log(&Event::StorageFailed { reason: "no space".to_owned() });
        let logged = event_log.last(10);
        assert_eq!(logged.len(), 2);
        let mut file =
            OpenOptions::new().append(true).open(directory.path().join("events.jsonl")).expect("it is there");
        file.write_all(b"\xff{\"time_ms\":17").expect("it is written");
        let mut event_log = EventLog::open(directory.path());
        assert_eq!(event_log.last(10), logged);
        assert_eq!(event_log.last(1), logged[1..]);
        event_log.log(&linked(3));
        let event_log = EventLog::open(directory.path());
        assert_eq!(event_log.last(10).len(), 3, "what came behind it is read");
        assert_eq!([logged[0].alarm, logged[1].alarm], [false, true]);
    }

    #[test]
    fn an_event_log_without_names_is_read() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let line = r#"{"time_ms":17,"alarm":true,"text":"the disk is full"}"#;
        std::fs::write(directory.path().join("events.jsonl"), line).expect("it is written");
        let logged = EventLog::open(directory.path()).last(10);
        assert_eq!(logged, [EventView { time_ms: 17, alarm: true, text: "the disk is full".to_owned() }]);
    }

    #[test]
    fn an_alarm_has_the_time_of_its_event_and_is_not_listed_after_it_ends() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut event_log = EventLog::open(directory.path());
        let off = |server_id, offset_ms| Event::ClockOffset { server_id, offset_ms };
        event_log.log(&off(2, 700));
        let logged_ms = event_log.last(1)[0].time_ms;
        let alarms = event_log.alarms(&[off(2, 712), Event::Twin { server_id: 1, addresses: Vec::new() }], logged_ms);
        let seen: Vec<_> = alarms.iter().map(|alarm| (alarm.name.as_str(), alarm.since_ms, alarm.holds)).collect();
        assert_eq!(seen, [("clock-offset", Some(logged_ms), true), ("twin", None, true)]);
        assert!(alarms[0].text.contains("712"), "{alarms:?}");
        assert_eq!(event_log.alarms(&[], logged_ms), []);
    }

    #[test]
    fn a_one_time_alarm_is_listed_for_a_day() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut event_log = EventLog::open(directory.path());
        let (origin, text) = (Origin::new(1, 7), || "so".to_owned());
        let moments = [
            Event::BackupGap { is_increment: true },
            Event::Refused { server_id: 2, reason: text() },
            Event::EpochClosed { origin, had: 1, peer_has: 2 },
            Event::RuleFailed { rule: text(), reason: text() },
            Event::ManySiblings { keyspace: text(), key: text() },
            Event::StampAhead { dot: Dot::new(origin, 1), hlc: Hlc::default(), ahead_ms: 1 },
            Event::LateWrite { keyspace: text(), dot: Dot::new(origin, 1) },
            Event::CreationDropped { keyspace: text(), dot: Dot::new(origin, 1) },
            Event::CreationRenamed { keyspace: text(), name: text(), dot: Dot::new(origin, 1) },
            Event::CertifiedBranch { dot: Dot::new(origin, 1) },
            Event::RedisLimit { limit: "value", keyspace: text(), key: text(), reason: text() },
            Event::SlowScript { server_id: 1, script: text(), user: text() },
            Event::WriteMalformed { reason: text() },
        ];
        assert_eq!(moments.each_ref().map(Event::name), ONE_TIME_ALARMS);
        moments.iter().for_each(|event| event_log.log(event));
        let logged_ms = event_log.last(1)[0].time_ms;
        let shown = event_log.alarms(&[], logged_ms);
        assert!(shown.len() == moments.len() && shown.iter().all(|alarm| !alarm.holds), "{shown:?}");
        assert_eq!(event_log.alarms(&[], logged_ms + ONE_TIME_LISTED_MS), []);
    }

    #[test]
    fn a_repeated_event_is_recorded_once_a_minute_and_memory_and_disk_are_bounded() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut event_log = EventLog::open(directory.path());
        for _ in 0..5 {
            event_log.log(&Event::StorageFailed { reason: "no space".to_owned() });
            event_log.log(&linked(2));
        }
        assert_eq!(event_log.last(10).len(), 6, "an alarm once, and each time that a link is up");
        assert_eq!(event_log.alarm_count().load(Ordering::Relaxed), 1);
        let reason = "x".repeat(500);
        for server_id in 0..6_000 {
            event_log.log(&Event::Refused { server_id, reason: reason.clone() });
        }
        assert_eq!(event_log.last(usize::MAX).len(), EVENTS_MAX);
        let bytes = |name| std::fs::metadata(directory.path().join(name)).expect("it is there").len();
        assert!(bytes("events.jsonl") + bytes("events.1.jsonl") < 3 * FILE_BYTES_MAX);
    }
}
