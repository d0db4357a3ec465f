//! Users' text is escaped on a terminal and exact in a pipe.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::FromRawFd;
use std::process::Stdio;
use std::ptr::null_mut;

use serde_json::{Value, json};

use crate::support::{Cluster, command};

/// Sets the window title, sends an 8-bit CSI, and reverses the text.
const HOSTILE: &str = "a\x1b]0;title\x07\u{9b}2J\u{202e}z";
const ESCAPED: &str = r"a\u{1b}]0;title\u{7}\u{9b}2J\u{202e}z";

/// The controlling side and the terminal side of a new pseudo-terminal.
#[expect(unsafe_code, reason = "the standard library cannot open a pseudo-terminal")]
fn pseudo_terminal() -> (File, File) {
    let (mut controller, mut terminal) = (0, 0);
    // SAFETY: both pointers are valid, and the optional arguments may be null.
    let status = unsafe { libc::openpty(&raw mut controller, &raw mut terminal, null_mut(), null_mut(), null_mut()) };
    assert_eq!(status, 0, "{}", std::io::Error::last_os_error());
    // SAFETY: both descriptors are open and have no other owner.
    unsafe { (File::from_raw_fd(controller), File::from_raw_fd(terminal)) }
}

/// Runs a command with standard output and standard error on a terminal, and returns what the terminal received.
fn on_terminal(cluster: &Cluster, arguments: &[&str], has_colours: bool) -> String {
    const END: &str = "<end of output>";
    let (mut controller, mut terminal) = pseudo_terminal();
    let mut command = command();
    command
        .args(arguments)
        .env("POLYARCH_PROFILE", cluster.profile())
        .envs((!has_colours).then_some(("NO_COLOR", "1")));
    command.stdin(Stdio::null()).stdout(terminal.try_clone().unwrap()).stderr(terminal.try_clone().unwrap());
    // Processes of other tests may inherit the descriptors, so a marker ends the output instead of a hang-up.
    let writer = std::thread::spawn(move || {
        command.status().unwrap();
        std::io::Write::write_all(&mut terminal, END.as_bytes()).unwrap();
        terminal
    });
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    while !bytes.ends_with(END.as_bytes()) {
        let read = controller.read(&mut buffer).unwrap();
        assert!(read > 0, "the terminal was closed");
        bytes.extend_from_slice(&buffer[..read]);
    }
    writer.join().unwrap();
    String::from_utf8(bytes).unwrap().replace(END, "").replace("\r\n", "\n")
}

#[test]
fn control_characters_are_escaped_on_a_terminal_and_exact_in_a_pipe() {
    let mut cluster = Cluster::prepare(1);
    let config = cluster.node(1).config();
    fs::write(&config, format!("name = \"one\\u202Eeno\"\n{}", fs::read_to_string(&config).unwrap())).unwrap();
    cluster.begin("");
    let (document, pattern) = (json!({HOSTILE: HOSTILE}).to_string(), format!("/{HOSTILE}=lww"));
    for arguments in [
        &["keyspace", "create", "k", "--kind", "mv"][..],
        &["keyspace", "create", "d", "--kind", "doc"],
        &["put", "k", HOSTILE, HOSTILE],
        &["put", "k", "both", HOSTILE],
        &["put", "k", "both", "other", "--nothing-seen"],
        &["put", "d", "doc", &document],
        &["merge", "set", "d", &pattern],
    ] {
        cluster.polyarch(arguments).ok();
    }
    for (arguments, expected) in [
        (&["get", "k", HOSTILE][..], &format!("{ESCAPED}\n")[..]),
        (&["get", "k", "both"], ESCAPED),
        (&["get", "d", "doc"], r"\u{202e}"),
        (&["scan", "k"], &format!("{ESCAPED}\t{ESCAPED}\n")),
        (&["explain", "d", "doc"], ESCAPED),
        (&["merge", "list", "d"], ESCAPED),
        (&["conflicts", "list"], "both"),
        (&["get", HOSTILE, "key"], ESCAPED),
        (&["keyspace", "create", HOSTILE, "--kind", "mv"], ESCAPED),
        (&["merge", "check", HOSTILE], ESCAPED),
        (&["get", "k", "key", "--profile", HOSTILE], ESCAPED),
        (&["scan", "k", "--limit", HOSTILE], "--limit"),
        (&["status"], r"one\u{202e}eno"),
        (&["node", "list"], r"one\u{202e}eno"),
        (&["topology", "show"], r"one\u{202e}eno"),
        (&["export", "k"], r"\u202e"),
    ] {
        let text = on_terminal(&cluster, arguments, false);
        assert!(text.contains(expected), "{arguments:?}: {text:?}");
        assert!(!text.contains(['\x1b', '\x07', '\u{9b}', '\u{202e}']), "{arguments:?}: {text:?}");
    }
    for (name, header) in [("find", "key,"), ("export", "key,"), ("report", "count")] {
        let text = on_terminal(&cluster, &[name, "d", "--csv"], false);
        assert!(text.contains(header) && !text.contains("feff"), "{text:?}");
    }
    let object: Value = serde_json::from_str(&on_terminal(&cluster, &["get", "k", HOSTILE, "--json"], false)).unwrap();
    assert_eq!(object["siblings"][0]["value"], HOSTILE);
    let coloured = on_terminal(&cluster, &["conflicts", "list"], true);
    assert!(coloured.contains("\x1b[31mopen") && !coloured.contains("\x1b]"), "{coloured:?}");

    assert_eq!(cluster.polyarch(["get", "k", HOSTILE]).ok().text(), HOSTILE);
    assert!(cluster.polyarch(["merge", "list", "d"]).ok().text().contains(HOSTILE));
    assert!(!fs::read_to_string(cluster.node(1).log()).unwrap().contains(['\x1b', '\u{202e}']));
}
