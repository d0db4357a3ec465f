//! Oversized input is rejected in bounded memory, and large valid input is streamed.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use crate::import::fixture::{Fixture, gzip};
use crate::support::{cpu_seconds, finish};

/// Limits the address space to 1 GiB, and the CPU time to a fraction of what reading a whole bomb would take.
const LIMITED: &str = "ulimit -v 1048576 && ulimit -t 60 && exec polyarch";
const MIB: usize = 1 << 20;

/// A gzip file of a few megabytes that contains `start` and then 8 GiB of `repeated`.
fn bomb(start: &str, repeated: &str) -> Vec<u8> {
    [gzip(start), gzip(repeated.repeat(MIB / repeated.len())).repeat(8 << 10)].concat()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn oversized_records_are_rejected_at_a_limit() {
    let node = Fixture::start();
    let endless = format!("{{ printf 'key,value\\nk,'; cat /dev/zero; }} | ({LIMITED} import lww -)");
    node.shell(&endless).exits(2).says("line 2: the row exceeds the limit of 32 MiB");
    let list = |item: &str| vec![item; 300_000].join(",");
    for (arguments, input, message) in [
        ("import lww", format!("key,value\n{},v\n", "k".repeat(MIB)), "the limit is 65536"),
        ("import set", format!("{{\"k\":[{}]}}", list("0")), "the limit of 250000 elements"),
        ("import mv", format!("{{\"key\":\"k\",\"siblings\":[{}]}}", list("{}")), "the limit of 250000 elements"),
    ] {
        finish(node.shell_command(&format!("{LIMITED} {arguments} -")), input.as_bytes()).exits(2).says(message);
    }
}

#[cfg(target_os = "linux")]
fn peak_memory_bytes(pid: u32) -> usize {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    kib.unwrap().parse::<usize>().unwrap() << 10
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn gzip_bombs_are_rejected_at_a_limit() {
        let node = Fixture::start();
        let large_put =
            format!("{{\"op\":\"put\",\"keyspace\":\"lww\",\"key\":\"k\",\"value\":\"{}\"}}\n", "x".repeat(1_000_000));
        for (arguments, start, repeated, message) in [
            ("import lww", "{\"key\":\"k\",\"value\":\"", "x", "line 1: the record exceeds the limit of 32 MiB"),
            ("import doc", "[{\"key\":\"k\",\"value\":", "[", "line 1: the record exceeds the limit of 32 MiB"),
            ("import lww", "[{\"key\":\"k\",\"value\":1},", " ", "the white space exceeds the limit of 32 MiB"),
            ("import lww", "key,value\nk,\"", "x\n", "line 2: the row exceeds the limit of 32 MiB"),
            ("import lww", "key,value\nk", ",", "line 2: the row exceeds the limit of 16384 columns"),
            ("import lww", "", "\0", "unknown format"),
            ("batch", "", &large_put, "line 17: the batch exceeds the limit of 16 MiB"),
            ("batch", "", "{\"op\":\"delete\",\"keyspace\":\"lww\",\"key\":\"k\"}\n", "the limit of 65535 changes"),
        ] {
            let command = node.shell_command(&format!("{LIMITED} {arguments} -"));
            finish(command, &bomb(start, repeated)).exits(2).says(message);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "long"]
    fn large_files_are_streamed_in_constant_memory_and_linear_time() {
        const RECORDS_PER_PART: usize = 160;
        let node = Fixture::start();
        let value = "x".repeat(MIB / 4);
        for (start, record, end) in [
            ("[", "{\"key\":\"KEY\",\"value\":\"VALUE\"},", "{\"key\":\"last\",\"value\":1}]"),
            ("{", "\"KEY\":\"VALUE\",", "\"last\":1}"),
            ("key,value\n", "KEY,VALUE\n", "last,1"),
        ] {
            let mut command = node.shell_command(&format!("{LIMITED} import lww - --dry-run --json"));
            let mut import =
                command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
            let (mut input, record) = (import.stdin.take().unwrap(), record.replace("VALUE", &value));
            input.write_all(start.as_bytes()).unwrap();
            // Each part has 40 MiB. A write returns when the import has read all but one pipe buffer.
            let [first, _, third] = [0, 1, 2].map(|part| {
                for index in 0..RECORDS_PER_PART {
                    input.write_all(record.replacen("KEY", &format!("{part}-{index}"), 1).as_bytes()).unwrap();
                }
                (peak_memory_bytes(import.id()), cpu_seconds(import.id()))
            });
            input.write_all(end.as_bytes()).unwrap();
            drop(input);
            let summary: serde_json::Value =
                serde_json::from_slice(&import.wait_with_output().unwrap().stdout).unwrap();
            assert_eq!(summary["put"], 3 * RECORDS_PER_PART + 1, "{start}");
            assert!(
                third.0 < first.0 + 48 * MIB,
                "{start}: 80 MiB more input raised the peak from {first:?} to {third:?}"
            );
            assert!(third.1 < 6.0 * first.1 + 1.0, "{start}: three times the input took {third:?} after {first:?}");
        }
    }
}
