//! Types the `redis>` examples of the manual into `redis-cli`, and compares the replies.

use std::process::Command;

use super::cluster;
use crate::support::finish;

const PROMPT: &str = "redis> ";
const PAGES: [&str; 4] = [
    include_str!("../../../docs/redis/types.md"),
    include_str!("../../../docs/redis/streams.md"),
    include_str!("../../../docs/redis/blocking.md"),
    include_str!("../../../docs/redis/scripts.md"),
];

#[test]
#[ignore = "needs redis-cli; .ci/run runs it"]
fn the_examples_of_the_manual_print_their_replies() {
    let cluster = cluster(1);
    let url = format!("redis://{}", cluster.gateway(1, "redis"));
    for page in PAGES {
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("console\n"));
        let examples: Vec<&str> = blocks.filter(|block| block.starts_with(PROMPT)).collect();
        assert!(!examples.is_empty(), "this page has no example:\n{page}");
        for example in examples {
            let commands: Vec<&str> = example.lines().filter_map(|line| line.strip_prefix(PROMPT)).collect();
            let expected: Vec<&str> = example.lines().filter(|line| !line.starts_with(PROMPT)).collect();
            let mut command = Command::new("redis-cli");
            command.args(["--no-raw", "-u", &url]);
            let output = finish(command, (commands.join("\n") + "\n").as_bytes()).ok().text();
            let replies: Vec<&str> = output.lines().filter(|line| !is_duration(line)).collect();
            assert_eq!(replies, expected, "in this example:\n{example}");
        }
    }
}

/// Whether a line is a note such as `(0.52s)`, which `redis-cli` adds to a slow reply.
fn is_duration(line: &str) -> bool {
    let seconds = line.strip_prefix('(').and_then(|rest| rest.strip_suffix("s)"));
    seconds.is_some_and(|seconds| seconds.parse::<f64>().is_ok())
}
