//! Files from Consul, MongoDB, and spreadsheets in legacy encodings.

use crate::import::fixture::{Fixture, gzip};

#[test]
fn consul_values_are_decoded_and_folders_are_skipped() {
    let node = Fixture::start();
    let export = r#"[
        {"key": "app/", "flags": 0, "value": null},
        {"key": "app/empty", "flags": 0, "value": ""},
        {"key": "app/host", "flags": 42, "value": "ZGIx"},
        {"key": "app/null", "flags": 0, "value": null}]"#;
    assert_eq!(node.imported("lww", "", export), ["app/empty=", "app/host=db1", "app/null="]);
    node.run("import lww -", export).ok().says("Consul").says("skipped 1 folder").says("flags of 1 key");
    let api = r#"[{"LockIndex":0,"Key":"app/host","Flags":0,"Value":"ZGIx","CreateIndex":7,"ModifyIndex":9}]"#;
    let one = r#"{"key":"app/host","flags":0,"value":"ZGIx"}"#;
    for (options, text) in [("", api), ("", &format!("[{one}]")), ("--format consul", one)] {
        assert_eq!(node.imported("lww", options, text), ["app/host=db1"]);
    }
    let plain = r#"[{"key":"a","flags":1,"value":"not base64"}]"#;
    node.run("import mv -", plain).exits(2).says("--value-field value");
    node.run("import mv - --key-field key --value-field value", plain).ok().says("not decoded");
    assert_eq!(node.contents("mv"), ["a=not base64"]);
}

#[test]
fn canonical_and_relaxed_mongodb_ids_give_the_same_keys() {
    let node = Fixture::start();
    let uuid = r#"{"$binary":{"base64":"ASNFZ4mrze8BI0VniavN7w==","subType":"04"}}"#;
    let ids = [
        ("-9007199254740993", r#"{"$numberLong":"-9007199254740993"}"#, "-9007199254740993"),
        ("01234567-89ab-cdef-0123-456789abcdef", uuid, r#"{"$uuid":"01234567-89ab-cdef-0123-456789abcdef"}"#),
        ("1.10", r#"{"$numberDecimal":"1.10"}"#, r#"{"$numberDecimal":"1.10"}"#),
        ("1.5", r#"{"$numberDouble":"1.5"}"#, "1.5"),
        ("2", r#"{"$numberInt":"2"}"#, "2"),
        (
            "2020-01-01T00:00:00.5Z",
            r#"{"$date":{"$numberLong":"1577836800500"}}"#,
            r#"{"$date":"2020-01-01T00:00:00.500Z"}"#,
        ),
    ];
    let canonical = ids.map(|(_, id, _)| format!(r#"{{"_id":{id},"n":{{"$numberInt":"7"}}}}"#));
    let relaxed = ids.map(|(_, _, id)| format!(r#"{{"_id":{id},"n":7}}"#));
    for lines in [canonical, relaxed] {
        let imported = node.imported("counter", "--key-field _id --value-field n", lines.join("\n"));
        assert_eq!(imported, ids.map(|(key, ..)| format!("{key}=7")));
    }
    let document = r#"{"_id":{"$numberInt":"2"}}"#;
    assert_eq!(node.imported("doc", "--key-field _id", document), [format!("2={document}")]);
    node.run("import doc - --key-field _id", r#"{"_id":{"a":1,"b":2}}"#).exits(2).says("neither a string nor a number");
}

#[test]
fn windows_1252_is_recognized_and_other_encodings_can_be_named() {
    let node = Fixture::start();
    let excel = b"key;value\r\ncaf\xe9;5 \x80\r\nb;a\xe7\xe3o\r\n";
    for bytes in [excel.to_vec(), gzip(excel)] {
        assert_eq!(node.imported("lww", "", bytes), ["b=ação", "café=5 €"]);
    }
    node.run("import lww -", excel).ok().says("read as windows-1252, as in `é;5 €`");
    let late = [b"key,value\na,", &b"x".repeat(200_000)[..], b"\nb,\xe9"].concat();
    assert_eq!(node.imported("lww", "", late)[1], "b=é");

    let cyrillic = b"key,value\na,\xcf\xf0\xe8\xe2\xe5\xf2\n";
    let utf16: Vec<u8> = "名,値\na,日本\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (options, bytes, expected) in [
        ("--encoding cp1251", &cyrillic[..], "a=Привет"),
        ("--encoding iso-8859-15", b"key,value\na,\xa4\n", "a=€"),
        ("--encoding shift_jis", b"key,value\na,\x95\x5c\x83\x7c\n", "a=表ポ"),
        ("--encoding utf-16le --key-field 名 --value-field 値", &utf16, "a=日本"),
        ("--encoding 1252", "\u{feff}key,value\na,é\n".as_bytes(), "a=é"),
    ] {
        assert_eq!(node.imported("lww", options, bytes), [expected], "{options}");
    }
    node.run("import mv -", cyrillic).exits(2).says("line 2: the file is not UTF-8").says("--encoding");
    node.run("import mv -", b"key,value\na,\xe9t\nb,\xc3\xa9\n").exits(2).says("line 2: the file is not UTF-8");
    node.run("import mv - --encoding utf-8", excel).exits(2).says("line 2: the file is not UTF-8");
    node.run("import mv - --encoding klingon", excel).exits(2).says("windows-1251");
    assert!(node.contents("mv").is_empty());
}
