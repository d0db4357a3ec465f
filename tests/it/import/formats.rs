//! Recognition of formats and encodings, and the errors for unusable files.

use crate::import::fixture::{Fixture, gzip, windows_encodings};

#[test]
fn every_format_gives_the_same_records() {
    let node = Fixture::start();
    let expected = ["007=café", "b=2"];
    let lines = "{\"key\":\"007\",\"value\":\"café\"}\n\n{\"key\":\"b\",\"value\":2}\n";
    let array = "[\n {\n  \"Key\": \"007\",\n  \"Value\": \"café\"\n },\n {\"key\": \"b\", \"value\": \"2\"}\n]";
    let etcd = r#"{"header":{"revision":9},"kvs":[{"key":"MDA3","version":1,"value":"Y2Fmw6k="},
        {"key":"Yg==","value":"Mg=="}],"count":2}"#;
    for text in [
        lines,
        array,
        etcd,
        "{\"007\": \"café\", \"b\": 2}",
        "key,value\n007,café\nb,2",
        "VALUE\tKey\t\ncafé\t007\t\n2\tb\t\n",
        "sep=;\nPrices, spring;\n;\nKey;Value\n007;café\n;\n\n\"b\";\"2\"\n",
        "[draft]\rkey, value\r007, \"café\"\rb  , 2\r",
    ] {
        assert_eq!(node.imported("lww", "", text), expected, "{text}");
    }
    let [utf8, little_endian, big_endian] = windows_encodings(lines);
    let concatenated = [gzip("key,value\n007,café\n"), gzip("b,2\n")].concat();
    for bytes in [gzip(&little_endian), utf8, little_endian, big_endian, concatenated] {
        assert_eq!(node.imported("lww", "", &bytes), expected, "{bytes:?}");
    }
    assert!(node.imported("lww", "", "").is_empty());
    let map = node.imported("lww", "--format map", r#"{"key": "a", "value": [1.50, {"z": 1, "a": 2}]}"#);
    assert_eq!(map, ["key=a", r#"value=[1.50,{"z":1,"a":2}]"#]);
}

#[test]
fn a_spreadsheet_imports_like_the_clean_file() {
    let node = Fixture::start();
    let clean = "key,value\n007,\"Zoë\nsecond line\"\n1.10,\"1,5; \"\"Ærø\"\"\"\nempty,\n";
    let expected = node.imported("lww", "", clean);
    assert_eq!(expected, ["007=Zoë\nsecond line", "1.10=1,5; \"Ærø\"", "empty="]);
    let saved = "\u{feff}Key;Value\r\n007;\"Zoë\nsecond line\"\r\n1.10;\"1,5; \"\"Ærø\"\"\"\r\nempty;\r\n;\r\n";
    assert_eq!(node.imported("lww", "", saved), expected);
    for bytes in windows_encodings(clean) {
        assert_eq!(node.imported("lww", "", bytes), expected);
    }
    node.run("import mv -", "key,value\na,1\nTotal,1\n").ok().says("line 3 looks like a row of totals");
    node.run("import lww -", "Stock\nkey,value,remark\na,1,old\n").ok().says("header is on line 2").says("`remark`");
}

#[test]
fn rows_objects_and_natural_values_fit_each_kind() {
    let node = Fixture::start();
    let objects = "{\"_id\":\"kim\",\"age\":41}\n{\"_id\":7,\"age\":3}\n{\"_id\":{\"$oid\":\"6f\"},\"age\":0}";
    let documents = [r#"6f={"_id":{"$oid":"6f"},"age":0}"#, r#"7={"_id":7,"age":3}"#, r#"kim={"_id":"kim","age":41}"#];
    assert_eq!(node.imported("doc", "--key-field _id", objects), documents);
    assert_eq!(node.imported("counter", "--key-field _id --value-field age", objects), ["6f=0", "7=3", "kim=41"]);
    let table = "SKU\nSKU;zip\n007;01067\n";
    assert_eq!(node.imported("doc", "--key-field sku", table), [r#"007={"SKU":"007","zip":"01067"}"#]);
    let couchdb = r#"{"total_rows":2,"offset":0,"rows":[
        {"id":"kim","key":"kim","value":{"rev":"1-a"},"doc":{"_id":"kim","n":1}},
        {"id":"gone","key":"gone","value":{"rev":"2-b","deleted":true},"doc":null}]}"#;
    assert_eq!(node.imported("doc", "", couchdb), [r#"kim={"_id":"kim","n":1}"#]);
    let both = "{\"key\":\"a\",\"value\":{\"n\":1}}\n{\"key\":\"b\",\"value\":\"{\\\"n\\\": 2}\"}";
    assert_eq!(node.imported("doc", "", both), [r#"a={"n":1}"#, r#"b={"n":2}"#]);
    assert_eq!(node.imported("counter", "", r#"{"a": 5, "b": "-2", "c": 3.0}"#), ["a=5", "b=-2", "c=3"]);
    assert_eq!(node.imported("set", "", r#"{"a": ["x", 1], "b": "y", "c": []}"#), ["a=1", "a=x", "b=y"]);
}

#[test]
fn an_error_names_the_line_and_the_cause() {
    let node = Fixture::start();
    let compressed = gzip("{\"key\":\"a\",\"value\":1}\n");
    let cases: &[(&str, &[u8], &[&str])] = &[
        ("lww -", b"SET a one\n", &["line 1: unknown format: `SET a one`", "{\"key\": \"a\", \"value\": \"one\"}"]),
        ("lww -", b"key,value\r\na,\xc3\xa9\r\nb,caf\xe9 noir\r\n", &["line 3: the file is not UTF-8"]),
        ("lww -", b"// dump\n{\"key\":\"a\",\"value\":1}", &["line 1: `// dump` precedes the JSON"]),
        ("lww -", b"key\na\n", &["no header has both `key` and `value`; this row has `key`"]),
        ("lww -", b"BZh91AY&SY\xc5", &["bzip2"]),
        ("lww -", b"\xfd7zXZ\0\0", &["with xz"]),
        ("lww -", b"\x28\xb5\x2f\xfd\x04\x58", &["zstd"]),
        ("doc - --key-field id", b"{\"users\":[{\"id\":1}]}", &["array of objects in `users`", "jq"]),
        ("lww -", b"PK\x03\x04\x14\0", &["save the sheet as CSV"]),
        ("lww -", &compressed[..compressed.len() - 6], &["gzip"]),
        ("lww -", b"key,value\r\n\r\na,\"x\ny\"\r\nb,1,5\r\n", &["line 5: the row has 3 columns"]),
        ("lww -", b"key,value\na,\"open\nb,2\n", &["line 2: a quoted cell is not closed"]),
        ("lww -", b"key,value\n,1\n", &["line 2: the key is empty"]),
        ("lww -", b"a,one\nb,two\n", &["ambiguous", "`a`, `one`", "--key-field"]),
        ("lww -", b"Key,KEY,value\n", &["ambiguous: several columns are named `key`"]),
        ("doc - --key-field id", b"id,a;id\n", &["ambiguous", "--delimiter"]),
        ("doc - --key-field id", b"name,age\n", &["no header has `id`", "`name`, `age`"]),
        ("lww -", b"{\"_id\":\"a\",\"n\":1}\n{\"_id\":\"b\",\"n\":2}\n", &["line 1", "--key-field _id"]),
        ("lww -", b"{\"id\":\"a\",\"n\":1}\n", &["ambiguous", "--format map", "--key-field id"]),
        ("lww -", b"{\"data\":[{\"key\":\"a\",\"value\":1}]}", &["ambiguous", "`data`"]),
        ("lww -", b"{\"key\":\"k\",\"\\u001b[2J\\n\":1}", &["ambiguous", "`\\u{1b}[2J\\n`"]),
        ("lww - --format jsonl", b"{\"key\":\"k\",\"\\u001b[2J\\n\":1}", &["unknown field `\\u{1b}[2J\\n`"]),
        ("lww -", b"[\n{\"key\":\"a\",\"value\":1},\n{\"key\":\"b\"}]", &["line 3: the record has no `value`"]),
        ("doc -", b"{\"total_rows\":1,\"rows\":[\n{\"id\":\"a\"}]}", &["line 2", "include_docs=true"]),
        ("counter -", b"key;value\na;1.000\n", &["line 2: key `a`: `1.000` is not an integer"]),
        ("counter - --key-field id", b"id,n\n", &["--value-field"]),
    ];
    for (arguments, input, messages) in cases {
        let failed = node.run(&format!("import {arguments}"), input).exits(2);
        assert!(!failed.stderr.contains('\x1b'), "{:?}", failed.stderr);
        messages.iter().fold(failed, |failed, message| failed.says(message));
    }
    assert!(!node.shell("polyarch import lww .").exits(2).stderr.contains("safe to repeat"));
    let documents = "key,value\nfirst,{}\nsecond,oops\nthird,{}\n";
    node.run("import doc - --replace", documents).exits(2).says("after 1 record: standard input, line 3: key `second`");
    assert_eq!(node.contents("doc"), ["first={}"]);
    let large = format!("key,value\nsmall,1\nlarge,{}\n", "x".repeat(2 << 20));
    node.run("import mv - --dry-run", &large)
        .ok()
        .says("too large for a node with the default limits: `large` (line 3)");
    node.run("import mv -", &large).exits(3).says("line 3: key `large`").says("1048576");
}
