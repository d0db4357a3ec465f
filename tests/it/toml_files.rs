//! The node configuration and the client profile, as editors and other operating systems save them.

use std::fmt::Debug;
use std::path::Path;

use polyarch::{NodeConfig, Profile};

const NODE: &str =
    "# Zürich\nca = \"ca.pem\"\ncert = \"c.pem\"\nkey = \"c.key\"\ndata_dir = \"data\"\nlisten = \"127.0.0.1:7401\"\n";
const PROFILE: &str = "# Zürich\nca = \"ca.pem\"\ncert = \"c.pem\"\nkey = \"c.key\"\nnodes = [\"127.0.0.1:7401\"]\n";

type Load<T> = fn(&Path) -> Result<T, String>;

fn node(path: &Path) -> Result<NodeConfig, String> {
    NodeConfig::load(path).map_err(|error| error.to_string())
}

fn profile(path: &Path) -> Result<Profile, String> {
    Profile::load(path).map_err(|error| error.to_string())
}

fn load_in<T>(directory: &Path, load: Load<T>, bytes: impl AsRef<[u8]>) -> Result<T, String> {
    let path = directory.join("file.toml");
    std::fs::write(&path, bytes).unwrap();
    load(&path)
}

#[track_caller]
fn assert_rejected<T: Debug>(load: Load<T>, bytes: impl AsRef<[u8]>, expected: &str) {
    let error = load_in(tempfile::tempdir().unwrap().path(), load, bytes).expect_err(expected);
    assert!(error.contains("file.toml") && error.contains(expected), "expected `{expected}` in: {error}");
    assert!(!error.contains(char::is_control), "{error:?}");
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn encodings_and_line_endings_do_not_change_the_settings() {
    fn check<T: Debug + PartialEq>(load: Load<T>, text: &str) {
        let directory = tempfile::tempdir().unwrap();
        let expected = load_in(directory.path(), load, text).unwrap();
        for (mark, ending) in [("", "\n"), ("\u{FEFF}", "\r\n"), ("", "\r"), ("\u{FEFF}\u{FEFF}", "\r\r\n")] {
            let text = format!("{mark}{}", text.replace('\n', ending));
            let dos = format!("{text}\u{1A}").into_bytes();
            for bytes in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes(), dos] {
                assert_eq!(load_in(directory.path(), load, &bytes).as_ref(), Ok(&expected), "{bytes:?}");
            }
        }
    }
    check(node, NODE);
    check(profile, PROFILE);
}

#[test]
fn a_file_that_an_editor_has_damaged_is_rejected_with_the_cause() {
    fn check<T: Debug>(load: Load<T>, text: &str) {
        for (ca, expected) in [
            ("“ca.pem”", "typographic quote “"),
            ("\"ca.pem”", "typographic quote ”"),
            ("\"“ca.pem”\"", "`ca` begins with a typographic quote"),
            ("\u{A0}\"ca.pem\"", "U+00A0"),
            ("\"ca.pem\"\u{200B}", "U+200B"),
            ("\"ca.pem\"\n; old", "a comment begins with `#`"),
            (r#""certs\ca.pem""#, "a backslash in double quotes"),
            (r#""certs\new.pem""#, "`ca` contains a control character"),
            (r"'certs\ca.pem'", "`ca` contains a backslash"),
            (r#""C:\\certs\\ca.pem""#, "`ca` begins with a Windows drive letter"),
            ("'~/ca.pem'", "`ca` begins with `~`"),
            ("'$HOME/ca.pem'", "`ca` contains a `$` variable"),
            ("'certs/${CLUSTER}/ca.pem'", "`ca` contains a `$` variable"),
        ] {
            assert_rejected(load, text.replace("\"ca.pem\"", ca), expected);
        }
        let latin1: Vec<u8> = format!("\n{text}").chars().map(|character| character as u8).collect();
        assert_rejected(load, latin1, "line 2 is not UTF-8");
        let utf32: Vec<u8> = text.chars().flat_map(|character| u32::from(character).to_le_bytes()).collect();
        assert_rejected(load, utf32, "UTF-32");
        assert_rejected(load, &utf16(text, u16::to_le_bytes)[..21], "not valid UTF-16");
        assert_rejected(load, format!("```toml\n{text}```\n"), "Markdown code fence");
        assert_rejected(load, format!("{{\\rtf1 {text}}}"), "rich text");
        assert!(load(Path::new("/dev/zero")).unwrap_err().contains("larger than the limit"));
    }
    check(node, NODE);
    check(profile, PROFILE);
}

#[test]
fn an_unusual_path_is_rejected_only_if_it_does_not_exist() {
    let text = NODE.replace("\"data\"", r"'data\1/node'");
    assert_rejected(node, &text, "`data_dir` contains a backslash");
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join(r"data\1")).unwrap();
    assert_eq!(load_in(directory.path(), node, text).unwrap().data_dir, directory.path().join(r"data\1/node"));
}

#[test]
fn a_profile_may_give_one_node_without_brackets() {
    let directory = tempfile::tempdir().unwrap();
    let load = |text: &str| load_in(directory.path(), profile, text).unwrap();
    assert_eq!(load(&PROFILE.replace(['[', ']'], "")), load(PROFILE));
}

#[test]
fn a_value_of_the_wrong_form_is_rejected_with_the_right_form() {
    let with = |extra: &str| format!("{NODE}{extra}");
    for (text, expected) in [
        (NODE.replace("127.0.0.1", "localhost"), "line 6: `listen` takes IP:PORT"),
        (NODE.replace("127.0.0.1", "localhost"), "names go under `advertise`"),
        (NODE.replace("\"127.0.0.1:7401\"", "7401"), "IP:PORT"),
        (with("[metrics]\nlisten = 'localhost:9090'"), "`metrics.listen` takes IP:PORT"),
        (with("peers = 'a:7401'"), "write a list in brackets"),
        (with("[storage]\nsegment_mib = '64'"), "remove the quotes"),
        (with("[storage]\ndurability = \"\\u001b[2J\""), r"unknown variant `\u{1b}[2J`"),
    ] {
        assert_rejected(node, text, expected);
    }
    assert_rejected(profile, format!("{PROFILE}spread = 'true'"), "remove the quotes");
    assert_rejected(profile, PROFILE.replace("\"127.0.0.1:7401\"", "7401"), "expected a string");
}

#[test]
fn a_setting_in_the_wrong_place_is_rejected_with_the_right_place() {
    for (extra, expected) in [
        ("durability = 'sync'", "`durability` is in the wrong place; write it under [storage]"),
        ("[limits]\nmemtable_mib = 8", "`limits.memtable_mib` is in the wrong place; write it under [storage]"),
        ("[roles]\npeers = []", "write it at the top of the file, before the first table"),
        (
            "[storage]\nlisten = '127.0.0.1:1'",
            "before the first table, or under [redis], or under [http], or under [metrics]",
        ),
        ("[storage.limits]\nchanges_max = 1", "write it in a separate table, [limits]"),
        ("[gossip]\nmemtable_mb = 8", "did you mean `storage.memtable_mib`?"),
        ("[STORAGE]\ndurability = 'sync'", "did you mean `storage`?"),
    ] {
        assert_rejected(node, format!("{NODE}{extra}"), expected);
    }
    assert_rejected(profile, format!("[client]\n{PROFILE}"), "remove the header [client]");
    assert_rejected(node, PROFILE, "this is a client profile");
    assert_rejected(profile, NODE, "this is a node configuration");
}
