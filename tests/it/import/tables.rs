//! Tables that can be read in more than one way.

use crate::import::fixture::Fixture;

#[test]
fn a_stray_quote_does_not_swallow_rows() {
    let node = Fixture::start();
    let file = "key\tvalue\na\t\"open\nb\t2\nc\t5\"\n";
    node.run("import lww -", file).exits(2).says("line 2: the file is ambiguous").says("--no-quotes");
    assert_eq!(node.imported("lww", "--no-quotes", file), ["a=\"open", "b=2", "c=5\""]);
    assert_eq!(node.imported("lww", "--quotes", file), ["a=open\nb\t2\nc\t5"]);
    assert_eq!(node.imported("lww", "", "key\tvalue\na\t\"one\ntwo\"\n"), ["a=one\ntwo"]);
    node.run("import lww -", "key,value\na,\"12 pipe\nb,x\nc,5\"\n").exits(2).says("--no-quotes");
    assert_eq!(node.imported("lww", "", "key,value\na,\"1 Main St\nTroy, NY\"\n"), ["a=1 Main St\nTroy, NY"]);
    node.run("import lww -", "key\tvalue\na\t\"so\" it is\n").exits(2).says("--no-quotes");
}

#[test]
fn an_uncertain_header_is_selected_by_its_line() {
    let node = Fixture::start();
    for end in ["\n", "\r\n", "\r"] {
        let titled = "Filter,id~~id,name~7,Kim~".replace('~', end);
        node.run("import doc - --key-field id", &titled).exits(2).says("--header-line 1 or --header-line 3");
        assert_eq!(node.imported("doc", "--key-field id --header-line 3", &titled), [r#"7={"id":"7","name":"Kim"}"#]);
    }
    let late = "a,1\nkey,value\nb,2\n";
    node.run("import lww -", late).exits(2).says("line 1: the file is ambiguous").says("--header-line 2");
    assert_eq!(node.imported("lww", "--header-line 2", late), ["b=2"]);
    node.run("import lww - --header-line 9", late).exits(2).says("line 9: this line is not a header");
}

#[test]
fn repeated_headers_and_rules_are_not_records() {
    let node = Fixture::start();
    for file in [
        "\u{feff}key,value\na,1\n\u{feff}\"key\",\"value\"\nb,2\n",
        "key,value\na,1\nKey,Value\nb,2\n",
        "| key | value |\n|:--|---|\n| a | 1 |\n| b | 2 |\n",
    ] {
        assert_eq!(node.imported("lww", "", file), ["a=1", "b=2"], "{file}");
        node.run("import lww - --dry-run", file).ok().says("not imported");
    }
    node.run("import lww - --header-line 1", "key,value\na,1\nvalue,key\n2,b\n").exits(2).says("another order");
}

#[test]
fn a_cell_of_a_set_is_an_array_and_text_in_a_sum_or_a_set_is_reported() {
    let node = Fixture::start();
    node.run("merge set doc /qty=@sum /tags=@set", "").ok();
    let file = "id;qty;tags\na;10;[1,2]\nb;many;x,y\n";
    for options in ["", " --infer-types"] {
        let import = node.run(&format!("import doc - --key-field id --replace{options}"), file).ok();
        import.says("`qty` is a sum, and needs a number; line 3").says("`tags` is a set or a list");
        let stored = [r#"a={"id":"a","qty":10,"tags":[1,2]}"#, r#"b={"id":"b","qty":"many","tags":"x,y"}"#];
        assert_eq!(node.contents("doc"), stored);
    }
    let edited = node.run("import doc -", "key,/qty,/tags\nc,1,[3]\nd,n/a,\"x,y\"\n").ok();
    edited.says("`/qty` is a sum, and needs a number; line 3").says("`/tags` is a set or a list");
}
