//! Tables that other databases export, tables for spreadsheets, and `--prune`.

use crate::import::fixture::Fixture;

#[test]
fn no_order_line_is_dropped() {
    let node = Fixture::start();
    let keys = |options, file| -> Vec<String> {
        node.imported("doc", options, file).iter().map(|line| line.split('=').next().unwrap().to_owned()).collect()
    };
    let table = "order;product;price\n1;a/b;1,50\n1;a/b;1,50\n1;c;2,50\n1/a;b;3,50\n";
    for options in ["", " --dry-run", " --replace", " --merge"] {
        node.run(&format!("import doc - --key-field order{options}"), table)
            .exits(2)
            .says("line 4: key `1`: an earlier record");
    }
    node.run("import doc - --key-field order --repeated last", table).exits(2).says("--replace");
    assert_eq!(keys("--key-field order --key-field product", table), ["1/a~1b", "1/c", "1~1a/b"]);
    assert_eq!(keys("--key-field a --key-field b", r#"{"a":1,"b":"x"}"#), ["1/x"]);
    assert_eq!(keys("--generate-keys m-", table), [1, 2, 3, 4].map(|row| format!("m-00000000{row}")));
    assert_eq!(keys("--generate-keys m-", r#"[{"a":1}]"#), ["m-000000001"]);
    node.run("import doc - --generate-keys m-", table).ok();
    node.run("import doc - --generate-keys m-", table).ok().says("4 unchanged");
    node.run("import doc - --generate-keys m-", "other,file\n1,2\n").exits(6);
    node.run("import doc - --key-field a --key-field b", "a,b,c\n1,,2\n").exits(2).says("`b` of the key is empty");
    node.run("import doc - --generate-keys z-", "tea,1\njam,2\n").ok().says("use --columns");
    node.run("import doc - --generate-keys n- --prune --yes", table).exits(2).says("cannot be used with");
    node.run("import doc - --generate-keys n-", format!("Sales\n{table}")).ok().says("imported 4 records");
    node.run("import doc - --generate-keys o-", "id,name\n1,a\n2,b\n3,c,x\n4,d,y\n").exits(2).says("--header-line");
}

#[test]
fn typed_columns_are_read_as_databases_print_them() {
    let node = Fixture::start();
    node.run("keyspace type doc /unitPrice=number /paid=boolean /at=time", "").ok();
    let table = "ID,UNITPRICE,PAID,AT,NOTE\n1,\"$32,370.00\",t,22.02.2018,NULL\n2,\\N,NULL,2018-07-01 09:55,x\n";
    node.run("import doc - --key-field id", table).exits(2).says("--date-format");
    node.run("import doc - --key-field id --null NULL --date-format %d.%m.%Y --utc-offset Europe/Berlin", table).ok();
    let expected = [
        r#"1={"ID":"1","NOTE":null,"at":"2018-02-22","paid":true,"unitPrice":32370}"#,
        r#"2={"ID":"2","NOTE":"x","at":"2018-07-01T09:55:00+02:00","paid":null,"unitPrice":null}"#,
    ];
    assert_eq!(node.contents("doc"), expected);
    node.run("import doc - --key-field id", "id,unitPrice\n3,$5\n4,5 €\n").exits(2).says("another currency");
    node.run("import doc - --key-field id --null NULL", "id,a\nNULL,1\n").exits(2).says("cannot be null");
    node.run("import doc - --key-field id --null NULL", r#"{"id":5}"#).ok().says("apply only to tables");
}

#[test]
fn an_export_as_csv_is_imported_unchanged() {
    let node = Fixture::start();
    let document = r#"{"a":{"b":"=1+1","c":[1,"é"]},"n":-0.5,"s":"19.90","t":"x\r\ny","z":null}"#;
    for (kind, value) in
        [("doc", document), ("lww", "true"), ("mv", "1.50"), ("counter", "-7"), ("set", r#"["[1]","b"]"#)]
    {
        node.run(&format!("import {kind} -"), format!(r#"{{"key":"007","value":{value}}}"#)).ok();
        for flag in ["--csv", "--csv=semicolon"] {
            let table = node.run(&format!("export {kind} {flag}"), "").ok().stdout;
            assert_eq!(node.imported(kind, "", table), node.contents(kind));
        }
    }
    node.run("put doc blank {}", "").ok();
    let selected = node.run("find doc --csv --fields /z,/a/b,/n", "").ok().says("would remove all other fields").text();
    assert_eq!(selected, "\u{feff}key,/z,/a/b,/n\n'007,null,'=1+1,-0.5\nblank,,,\n");
    let saved = node.imported("doc", "--date-format %d.%m.%Y --decimal-mark .", "key;/d;/n\nk;14.03.2026;1.5\n");
    assert_eq!(saved, [r#"k={"d":"2026-03-14","n":1.5}"#]);
    node.run("import doc - --key-field key", "/n,key\n1,k\n").exits(2).says("a table of --csv");
    node.run("put mv 007 other --nothing-seen", "").ok();
    node.run("export mv --csv", "").exits(3).says("concurrent values");
}

#[test]
fn only_a_complete_and_confirmed_import_prunes() {
    let node = Fixture::start();
    for kind in ["doc", "lww", "mv"] {
        let prune = |options: &str, file: &str| {
            std::fs::write(node.cluster.directory().join("table"), file).unwrap();
            node.shell(&format!("polyarch import {kind} table --replace --prune{options}"))
        };
        node.run(&format!("import {kind} -"), "key,value\na,1\nb,2\n").ok();
        let file = "key,value\na,5\nc,3\n";
        prune("", file).exits(2).says("pass --yes");
        assert_eq!(prune(" --dry-run", file).ok().says("would delete 1 omitted key").text(), "b\n");
        for incomplete in [
            "",
            "key,value\n",
            "key,value\na,1\n\"b",
            r#"{"header":{"revision":1},"kvs":[{"key":"YQ==","value":"MQ=="}],"more":true}"#,
            r#"{"total_rows":2,"offset":0,"rows":[{"id":"a","doc":1}]}"#,
        ] {
            prune(" --yes", incomplete).exits(2);
        }
        assert_eq!(prune(" --yes --json", "key,value\n").exits(2).json()["records"], 0);
        assert_eq!(node.contents(kind), ["a=1", "b=2"]);
        let report = prune(" --yes --json", file).ok().says("and the replaced values").json();
        assert_eq!(node.contents(kind), ["a=5", "c=3"]);
        node.run(&format!("undo --yes --run {}", report["pruned"]["run"].as_str().unwrap()), "").ok();
        assert_eq!(node.contents(kind), ["a=1", "b=2"]);
    }
}

#[test]
fn a_record_that_looks_like_a_total_is_not_pruned() {
    let node = Fixture::start();
    node.run("put doc Total 1", "").ok();
    for table in ["sku,n\nEsso,70\nShell,50\nTotal,120\n", "sku,n,note\nEsso,5,x\nTotal,5,\nShell,2,y\n"] {
        std::fs::write(node.cluster.directory().join("table"), table).unwrap();
        node.shell("polyarch import doc table --key-field sku --prune --yes").exits(2).says("--footer-rows");
    }
    node.run("get doc Total", "").ok();
}

#[test]
fn a_pipe_that_ends_early_prunes_nothing() {
    let node = Fixture::start();
    node.run("import lww -", "key,value\na,1\nb,2\n").ok();
    for options in ["- --yes", "- --dry-run", "/dev/stdin --yes", "- --yes --expect-records 2 --allow-partial"] {
        let script = format!("(echo key,value; echo a,1; exit 1) | polyarch import lww --prune {options}");
        node.shell(&script).exits(2).says("--expect-records");
    }
    assert_eq!(node.contents("lww"), ["a=1", "b=2"]);
}

#[test]
fn a_key_that_is_written_during_the_import_is_not_pruned() {
    let node = Fixture::start();
    node.run("import lww -", "key,value\nedited,1\nomitted,1\n").ok();
    let script = r#"{
        echo '{"key":"a","value":"1"}'
        for _ in $(seq 600); do polyarch get lww a >&2 && break; sleep 0.05; done
        polyarch put lww edited 2; polyarch put lww new 2
    } | polyarch import lww - --prune --yes --expect-records 1"#;
    node.shell(script).exits(6).says("`edited`: it was written during the import");
    assert_eq!(node.contents("lww"), ["a=1", "edited=2", "new=2"]);
}
