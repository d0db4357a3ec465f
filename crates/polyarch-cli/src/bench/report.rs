//! The results of a benchmark as text.

use std::fmt;

use polyarch_model::text::plural;

use super::figures::{
    ArrivalFigures, ClusterFigures, CpuFigures, Footprint, IdleFigures, LagFigures, LatencyFigures, LoadFigures,
    NodeFigures, Report, ReturnFigures,
};

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.cluster)?;
        match self.runs.as_slice() {
            [] => {}
            [only] => write!(f, "\n{only}")?,
            several => write_table(f, several)?,
        }
        self.lags.iter().try_for_each(|lag| write!(f, "\n{lag}"))?;
        if let Some(ReturnFigures { killed, records, arrival }) = &self.catch_up {
            let (server_id, writes) = (arrival.server_id, grouped(arrival.lacked));
            let ended = if *killed { "killed" } else { "stopped" };
            write!(
                f,
                "\ncatch-up: node {server_id} was {ended}, missed {writes}, and was restarted",
                writes = plural(writes, "write")
            )?;
            if *records > 0 {
                write!(f, "; the cluster started with {}", plural(grouped(*records), "record"))?;
            }
            write!(f, "\n{arrival}")?;
        }
        if let Some(arrival) = &self.bootstrap {
            let (server_id, records) = (arrival.server_id, grouped(arrival.lacked));
            write!(
                f,
                "\nbootstrap: node {server_id} joined a cluster with {records}\n{arrival}",
                records = plural(records, "record")
            )?;
        }
        self.idle.iter().try_for_each(|idle| write!(f, "\n{idle}"))
    }
}

impl fmt::Display for ClusterFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        match settings.started_here {
            true => write!(f, "{} on this machine, mutual TLS", plural(self.nodes, "node"))?,
            false => write!(f, "{}, mutual TLS", plural(self.nodes, "existing node"))?,
        }
        let topology = settings.topology.as_ref().map(|topology| format!("topology {topology}"));
        let durability = settings.durability.as_ref().map(|durability| format!("durability {durability}"));
        let file_system = settings.file_system.as_ref().map(|kind| format!("data on {kind}"));
        let checkpoint = settings.checkpoint_log_mib.map(|mib| format!("a checkpoint every {mib} MiB of log"));
        let memtable = settings.memtable_mib.map(|mib| format!("a checkpoint every {mib} MiB of memtable"));
        let texts = [topology, durability, file_system, checkpoint, memtable];
        texts.iter().flatten().try_for_each(|text| write!(f, ", {text}"))?;
        let tables = settings.set.iter().filter_map(|(name, table)| Some((name, table.as_table()?)));
        let mut set = tables.flat_map(|(name, table)| table.iter().map(move |(key, value)| (name, key, value)));
        set.try_for_each(|(name, key, value)| write!(f, ", {name}.{key} = {value}"))
    }
}

impl fmt::Display for LoadFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workload, clients, pipeline, connections, distribution, key_bytes, value_bytes, .. } = self;
        writeln!(
            f,
            "{workload}: {clients} × {pipeline} on {connections} to {}, {} of {key_bytes} B ({distribution}), \
             values of {value_bytes} B",
            if self.at == "all" { "all nodes" } else { "one node" },
            plural(grouped(self.keys), "key"),
            clients = plural(clients, "client"),
            connections = plural(connections, "connection")
        )?;
        writeln!(f)?;
        let operations = grouped(self.operations);
        writeln!(f, "acked      {:>10}/s  {operations} in {:.2} s", rate(self.acked_per_s), self.seconds)?;
        writeln!(
            f,
            "sustained  {:>10}/s  until every node had applied everything, {:.2} s",
            rate(self.sustained_per_s),
            self.sustained_seconds
        )?;
        writeln!(f, "latency    {}", self.latency_ms)?;
        writeln!(f, "CPU        {}", self.cpu_s_per_100k)?;
        if let Some(bytes) = self.link_bytes_per_write {
            writeln!(f, "links      {bytes:>10.0} B per write over all links, including IP and UDP headers")?;
        }
        if let Some(share) = self.traffic_bytes.kernels_share() {
            writeln!(
                f,
                "kernel     {:>10.0} % of the bytes that links and clients counted, measured on the loopback device",
                share * 100.0
            )?;
        }
        writeln!(f)?;
        writeln!(f, "node     syncs    group  log B/write  checkpoints  conflicts  resident MiB  disk MiB  state MiB")?;
        self.nodes.iter().try_for_each(|node| writeln!(f, "{node}"))
    }
}

impl fmt::Display for LatencyFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { p50, p99, p999, max } = self;
        write!(f, "p50 {p50:.3} ms  p99 {p99:.3} ms  p99.9 {p999:.3} ms  max {max:.3} ms")
    }
}

impl fmt::Display for CpuFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sum, client) = (or_unknown(self.sum, 2), or_unknown(self.client, 2));
        write!(f, "{sum:>10} s per 100,000 = {}; clients {client}", self.parts())
    }
}

impl CpuFigures {
    fn parts(&self) -> String {
        self.nodes.iter().map(|node| or_unknown(*node, 2)).collect::<Vec<_>>().join(" + ")
    }
}

impl fmt::Display for NodeFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<4} {:>9} {:>8} {:>12} {:>12} {:>10} {}",
            self.footprint.server_id,
            grouped(self.syncs),
            or_unknown(self.group, 1),
            or_unknown(self.log_bytes_per_write, 0),
            self.checkpoints,
            grouped(self.conflicts),
            self.footprint
        )
    }
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>13} {:>9} {:>10}", mib(self.rss_bytes), mib(self.disk_bytes), mib(self.state_bytes))
    }
}

impl fmt::Display for LagFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.writers {
            0 => writeln!(f, "lag: {} on an idle cluster", plural(self.probes, "single write"))?,
            writers => writeln!(
                f,
                "lag: {} with {writers}",
                plural(self.probes, "single write"),
                writers = plural(writers, "background writer")
            )?,
        }
        writeln!(f)?;
        writeln!(f, "acked      {}", self.acked_ms)?;
        writeln!(f, "visible    {}, on every node", self.visible_ms)?;
        writeln!(f, "between    {}", self.acked_to_visible_ms)
    }
}

impl fmt::Display for ArrivalFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (write_sets, mib) =
            (grouped(self.write_sets_received), self.link_bytes_received as f64 / f64::from(1 << 20));
        writeln!(f)?;
        writeln!(f, "listening  {:>10.2} s  after the start", self.listening_seconds)?;
        writeln!(f, "converged  {:>10.2} s  after the start", self.equal_seconds)?;
        writeln!(
            f,
            "received   {mib:>10.1} MiB, including {write_sets} from the peers' logs",
            write_sets = plural(write_sets, "write set")
        )?;
        writeln!(f, "CPU        {:>10} s  on this node", or_unknown(self.cpu_seconds, 2))?;
        writeln!(f)?;
        writeln!(f, "node  resident MiB  disk MiB  state MiB")?;
        self.nodes.iter().try_for_each(|node| writeln!(f, "{:<4} {node}", node.server_id))
    }
}

impl fmt::Display for IdleFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "idle: {:.0} s without clients", self.seconds)?;
        writeln!(f)?;
        let percent = or_unknown(self.core_percent.sum, 2);
        writeln!(f, "CPU        {percent:>10} % of one core = {}", self.core_percent.parts())?;
        match self.loopback_bytes_per_s {
            Some(bytes) => writeln!(f, "links      {bytes:>10.0} B/s, measured on the loopback device"),
            None => Ok(()),
        }
    }
}

/// One line for each load, in columns that are as wide as they must be.
fn write_table(f: &mut fmt::Formatter<'_>, runs: &[LoadFigures]) -> fmt::Result {
    let headings = [
        ["", "", "acked", "sustained", "p50", "p99", "max", "CPU s per", "100,000", "links", "", "resident", "state"],
        ["load", "keys", "/s", "/s", "ms", "ms", "ms", "nodes", "clients", "B/write", "group", "MiB", "MiB"],
    ];
    let headings = headings.map(|line| line.map(str::to_owned));
    let lines: Vec<_> = headings.into_iter().chain(runs.iter().map(cells)).collect();
    writeln!(f)?;
    for line in &lines {
        for (column, cell) in line.iter().enumerate() {
            let width = lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
            write!(f, "{}{cell:>width$}", if column == 0 { "" } else { "  " })?;
        }
        writeln!(f)?;
    }
    Ok(())
}

fn cells(run: &LoadFigures) -> [String; 13] {
    let ms = |ms: f64| format!("{ms:.2}");
    let node = run.nodes.first();
    [
        format!("{} {} × {}", run.workload, run.clients, run.pipeline),
        grouped(run.keys),
        rate(run.acked_per_s),
        rate(run.sustained_per_s),
        ms(run.latency_ms.p50),
        ms(run.latency_ms.p99),
        ms(run.latency_ms.max),
        or_unknown(run.cpu_s_per_100k.sum, 2),
        or_unknown(run.cpu_s_per_100k.client, 2),
        or_unknown(run.link_bytes_per_write, 0),
        or_unknown(node.and_then(|node| node.group), 1),
        mib(node.and_then(|node| node.footprint.rss_bytes)),
        mib(node.and_then(|node| node.footprint.state_bytes)),
    ]
}

fn mib(bytes: Option<u64>) -> String {
    or_unknown(bytes.map(|bytes| bytes as f64 / f64::from(1 << 20)), 0)
}

pub(super) fn or_unknown(figure: Option<f64>, digits: usize) -> String {
    figure.map_or("-".to_owned(), |figure| format!("{figure:.digits$}"))
}

pub(super) fn rate(per_s: f64) -> String {
    grouped(per_s.round() as u64)
}

/// A number with a comma after every three digits.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_by_three_digits() {
        let numbers = [0, 12, 123, 1_234, 123_456, 1_234_567];
        assert_eq!(numbers.map(grouped), ["0", "12", "123", "1,234", "123,456", "1,234,567"]);
    }

    #[test]
    fn an_unknown_value_is_null_in_json_and_a_dash_in_text() {
        let cpu = CpuFigures::summed(vec![Some(1.5), None], Some(0.5));
        assert_eq!(serde_json::to_string(&cpu).unwrap(), r#"{"nodes":[1.5,null],"sum":null,"client":0.5}"#);
        assert_eq!(cpu.to_string(), "         - s per 100,000 = 1.50 + -; clients 0.50");
    }
}
