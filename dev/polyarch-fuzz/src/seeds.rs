//! The initial inputs: the golden bytes of the formats, and text from the documentation.

use polyarch_model::api::{ClientRequest, ClientResponse};
use polyarch_store::files::simulated::SplitMix64;

use crate::corpus::from_hex;
use crate::script::WALL_MS;

/// Read at run time, like the corpus, because a package cannot include files of another package.
const FIXTURE_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/polyarch-protocol/tests/fixtures");

const FIXTURES: [&str; 19] = [
    "call.v3.hex",
    "client_request.v1.hex",
    "client_request.v2.hex",
    "client_request.v3.hex",
    "client_request.v4.hex",
    "client_response.v1.hex",
    "client_response.v2.hex",
    "client_response.v3.hex",
    "client_response.v4.hex",
    "cursor.v1.hex",
    "expiry.v1.hex",
    "feed_group.v1.hex",
    "peer_message.v1.hex",
    "peer_protocol.v3.hex",
    "snapshot.v1.hex",
    "system_record.v1.hex",
    "system_record.v3.hex",
    "write_set.v1.hex",
    "write_set.v2.hex",
];

/// Random scripts. Their content does not matter, but a longer script gets further.
pub fn scripts() -> Vec<Vec<u8>> {
    let script = |seed: u64| -> Vec<u8> {
        let mut random = SplitMix64::new(seed);
        let small = seed.is_multiple_of(2);
        let choice = |_| if small { random.below(16) as u8 } else { random.next_u64() as u8 };
        (0..40 * (seed + 1)).map(choice).collect()
    };
    (0..12).map(script).collect()
}

/// The general scripts, and scripts that open a link, finish the upgrade and then send commands, commits and calls.
pub fn member_scripts() -> Vec<Vec<u8>> {
    const LINK_UP: [u8; 9] = [0, 0, 1, 0, 0, 0, 0, 0, 1];
    const FINISH_UPGRADE: [u8; 5] = [0, 10, 2, 1, 0];
    // Four actions from a script of 40 bytes.
    const COORDINATE: [u8; 4] = [0, 10, 40, 4];
    let script = |seed: u64| -> Vec<u8> {
        let (mut random, mut script) = (SplitMix64::new(seed), [&LINK_UP[..], &FINISH_UPGRADE].concat());
        for _ in 0..22 {
            script.extend(COORDINATE);
            script.extend((1..40).map(|_| random.below(84) as u8));
        }
        script
    };
    scripts().into_iter().chain((0..40).map(script)).collect()
}

/// Each frozen message, and all of them as a stream.
pub fn frames() -> Vec<Vec<u8>> {
    let read = |name| std::fs::read_to_string(format!("{FIXTURE_DIRECTORY}/{name}"));
    let fixtures =
        FIXTURES.map(|name| read(name).unwrap_or_else(|error| panic!("cannot read the fixture {name}: {error}")));
    let lines = fixtures.iter().flat_map(|fixture| fixture.lines());
    let mut frames: Vec<Vec<u8>> = lines.filter_map(|line| line.split_once(' ')).map(|(_, hex)| unhex(hex)).collect();
    let framed = frames.iter().flat_map(|frame| [&(frame.len() as u32).to_le_bytes()[..], frame].concat());
    let stream: Vec<u8> = framed.collect();
    frames.extend(stream.chunks(2_000).map(<[u8]>::to_vec));
    frames.extend(long_lists());
    frames
}

/// Lists of the items that are shortest on the wire and widest in memory, just after their capacity has doubled.
fn long_lists() -> [Vec<u8>; 4] {
    let list = |start: &[u8], len: usize, item: &[u8], end: &[u8]| {
        [start, &[len as u8 | 0x80, (len >> 7) as u8], &item.repeat(len), end].concat()
    };
    let commands = list(b"Q\x01\0\0\0\x28\0", 1_025, &[0, 1, 0], &[]);
    let grants = list(b"Q\x01\0\0\0\x27\0\0\0", 1_025, &[0; 3], &[]);
    let replies = list(b"A\x01\0\0\x1d", 2_049, &[0], &[0; 4]);
    let users = list(b"A\x01\0\0\x1b", 513, &[0; 5], &[]);
    assert!([&commands, &grants].iter().all(|frame| ClientRequest::decode(frame).is_ok()));
    assert!([&replies, &users].iter().all(|frame| ClientResponse::decode(frame).is_ok()));
    [commands, grants, replies, users]
}

/// The longest pipelines of Redis requests, after the bytes that select the limits and the split.
pub fn resp_requests() -> Vec<Vec<u8>> {
    let pipeline = |request: &str| [b"\xff\xff\x03", request.repeat(2_040 / request.len()).as_bytes()].concat();
    ["a\n", "*1\r\n$0\r\n\r\n", "a b c d e\n"].map(pipeline).into()
}

/// Deeply nested JSON and MessagePack.
pub fn lua_decoders() -> Vec<Vec<u8>> {
    [b'[', 0x91, 0x81].map(|opening| [&b"\n"[..], &[opening; 2_000]].concat()).into()
}

/// Groups that are worth compressing, without kind and version.
pub fn compressed_groups() -> Vec<Vec<u8>> {
    use polyarch_protocol::peer::FeedGroup;
    let of = |bytes: Vec<u8>| FeedGroup { subscription: 7, write_sets: vec![bytes.into(); 3] }.encode_compressed();
    let groups = [of(vec![7; 200]), of(b"polyarch ".repeat(20)), of(frames().concat()[..900].to_vec())];
    groups.into_iter().flatten().map(|frame| frame[2..].to_vec()).collect()
}

/// A file of each kind, prefixed with the byte that selects the kind.
pub fn configurations() -> Vec<Vec<u8>> {
    let node = "listen = \"127.0.0.1:7400\"\nname = \"db1\"\ndata_dir = \"data\"\nca = \"ca.pem\"\ncert = \"node-1.pem\"\nkey = \
                \"node-1.key\"\npeers = [\"db2:7400\"]\n[storage]\ndurability = \"sync\"\n[limits]\nvalue_bytes_max = 100\n";
    let profile =
        "nodes = [\"127.0.0.1:7400\"]\nca = \"ca.pem\"\ncert = \"c.pem\"\nkey = \"c.key\"\ntimeout_ms = 100\n";
    let manifest = "format = 1\ncluster = \"c\"\ncluster_id = \"07\"\ndonor = 1\nversion = \"0.2.0\"\ntime = \"2026\"\n\
                    records = 1\nwrite_sets = 2\nbytes = 3\nblake3 = \"00\"\nbegan_with = []\nholds = [\"1-00000001:1\"]\n";
    let identity = "format = 1\ncluster = \"c\"\ncluster_id = \"000102030405060708090a0b0c0d0e0f\"\nserver_id = 1\n";
    let marks = ["version = 1\nsegment = 0\noffset = 0\n", "version = 1\nbegins = 1\n"];
    let gateways = format!(
        "{node}[redis]\nlisten = \"127.0.0.1:6379\"\nanonymous_role = \"write\"\nconnections_max = 9\n[http]\n\
         listen = \"[::]:80\"\ntls = true\ncert = \"c\"\nkey = \"k\"\nallowed_hosts = [\"db1\"]\n"
    );
    let with_line_ends = ["write", "db1\"]", "6379"].map(|text| gateways.replace(text, &format!("\\n{text}")));
    let nodes = with_line_ends.iter().chain([&gateways]).map(|text| (0, text.as_str()));
    let files = [node, profile, manifest, identity, marks[0], marks[1]];
    files.into_iter().enumerate().chain(nodes).map(|(kind, text)| [&[kind as u8], text.as_bytes()].concat()).collect()
}

/// A name of each kind, prefixed with the byte that selects the kind.
pub fn names() -> Vec<Vec<u8>> {
    let names = [
        "polyarch://demo/node/1",
        "polyarch://demo/ca",
        "demo",
        "app-1",
        "[::1]:7400",
        "3-9f2c01ab:42",
        "3-9f2c01ab:42.0",
        "custom:1-2,2-3",
    ];
    let ranges = ["1-1000000", "a-m", "eu-1..eu-3"].map(|range| (0, range));
    names.into_iter().enumerate().chain(ranges).map(|(kind, name)| [&[kind as u8], name.as_bytes()].concat()).collect()
}

/// Documents and patches, each line prefixed with the byte that selects the operation.
pub fn documents() -> Vec<Vec<u8>> {
    let lines = [
        r#"0{"a":{"b":1,"c":[1,{}]},"d":null}"#,
        r#"3{}"#,
        r#"1{"a":{"b":null,"e":{"f":2.5}},"d":"x"}"#,
        r#"2{"a":7,"":{"~":true,"/":""}}"#,
        r#"2[]"#,
        r#"1{"a":{"g":-1e9}}"#,
        r#"0{"a":{}}"#,
    ];
    (1..=lines.len()).map(|len| lines[..len].join("\n").into_bytes()).collect()
}

/// The same for the paths that `declared_forms` declares.
pub fn declared_forms() -> Vec<Vec<u8>> {
    let lines = [
        r#"0{"n":"1.5","s":[2,"a"],"l":[{"i":1,"n":2},{"i":"b"}],"w":{"a":1},"r":{"i":1}}"#,
        r#"3{}"#,
        r#"4{"+/n":0.1,"/l/~[i]1/n":5,"/d":7,"?/d":7}"#,
        r#"1{"r":null,"s":{"a":1},"n":50}"#,
        r#"6{"l":[{"i":"b"},{"i":1,"n":3}],"w":{"b":2},"d":{"e":1}}"#,
        r#"5{"/n":4,"/s":[1]}"#,
        r#"7{}"#,
    ];
    (1..=lines.len()).map(|len| lines[..len].join("\n").into_bytes()).collect()
}

/// A document, a path and a value.
pub fn conditions() -> Vec<Vec<u8>> {
    let document = r#"{"a":{"b":1.5,"":null},"l":[{"n":9007199254740993},"x"],"t":"2026-03-01T00:00:00Z"}"#;
    let conditions = [("/a/b", "1.50"), ("/l/*/n", "[1,2]"), ("/l/1", r#""x""#), ("/*", "{}"), ("/t", r#""2026-03""#)];
    conditions.iter().map(|(path, value)| format!("{document}\n{path}\n{value}").into_bytes()).collect()
}

/// An empty cursor, and those that follow it.
pub fn query_cursors() -> Vec<Vec<u8>> {
    std::iter::successors(Some(vec![0; 16]), |cursor| polyarch_node::advance_forged_cursor(cursor)).take(4).collect()
}

/// The header and the claims of a valid JWT.
pub fn jwts() -> Vec<Vec<u8>> {
    let claims = serde_json::json!({
        "iss": "login", "aud": ["app"], "sub": "ada", "exp": 3e10, "nbf": 1, "sts": "active",
        "region": "eu", "o": {"id": 7}, "groups": ["/red", "/red/leads"], "team": "x",
    });
    vec![format!("{}\n{claims}", r#"{"alg":"HS256","kid":"a","typ":"JWT"}"#).into_bytes()]
}

/// Lines of `batch` and `import`.
pub fn command_lines() -> Vec<Vec<u8>> {
    let context = "AQEAAAAAAAAAAAAAAAAAAAAAAAAAAA==";
    let lines = [
        r#"{"op":"put","keyspace":"s","key":"k","value_base64":"/w==","nothing_seen":true}"#.to_owned(),
        format!(r#"{{"op":"delete","keyspace":"s","key_base64":"/w==","context":"{context}"}}"#),
        r#"{"key":"k","value":"v"}"#.to_owned(),
        format!(
            r#"{{"key":"k","siblings":[{{"value":"v","gtid":"3-9f2c01ab:42","hlc":"{WALL_MS}.3","server_id":3}}],"context":"{context}"}}"#
        ),
    ];
    lines.into_iter().map(String::into_bytes).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    from_hex(text).expect("fixtures are in hex")
}
