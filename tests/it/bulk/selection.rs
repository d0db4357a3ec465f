//! What a command changes, and what it leaves alone.

use serde_json::{Value, json};

use super::{assert_contents, converge, key, load, numbered, shop};

#[test]
fn a_condition_on_elements_changes_only_those() {
    let cluster = shop(1);
    let order = |tea: u8| json!({"items": [{"id": "tea", "price": tea}, {"id": "mug", "price": 9}]});
    load(&cluster, "shop", &numbered(2, |_| order(4)));
    let update = "update shop /items/*/id=tea --set /items/*/price=5";
    cluster.at(1, &format!("{update} --dry-run")).ok().says("/items/0/price: 4 -> 5");
    cluster.at(1, &format!("{update} /items/*/id=mug --yes")).exits(6).says("--all-elements");
    cluster.at(1, &format!("{update} --yes")).ok();
    assert_contents(&cluster, "shop", &numbered(2, |_| order(5)));
}

#[test]
fn a_cutoff_date_deletes_no_other_text() {
    let cluster = shop(1);
    let paid = ["2025-06-01", "01/03/2027", "", "2027-01-01", "never"];
    let mut expected = numbered(paid.len(), |at| json!({"paid": paid[at]}));
    load(&cluster, "shop", &expected);
    let delete = "delete shop --where /paid<2026-01-01 --yes";
    cluster.at(1, delete).exits(2).says("compared as text").says("selects 2 documents").says("--allow-unlike");
    cluster.polyarch(["delete", "shop", "--where", "/Paid absent", "--yes"]).exits(2).says("check its spelling");
    let schema = b"[keyspaces.shop]\nkind = 'doc'\nfields.'/paid' = { type = 'time' }";
    cluster.at_with_input(1, "schema apply - --dry-run", schema).ok().says("in 3 documents, such as `000001`");
    assert_contents(&cluster, "shop", &expected);

    cluster.at(1, "keyspace type shop /paid=time").ok();
    cluster.at(1, "merge set shop /top=max").ok();
    cluster.at(1, "index add shop /paid").ok();
    for range in ["/paid<2026-01-01", "/paid<2026-01-01T10:00:00Z", "/paid>=2026-01-01T10:00:00Z"] {
        assert_eq!(cluster.at(1, &format!("report shop {range}")).ok().text(), "count\n1\n", "{range}");
    }
    cluster.at(1, delete).ok();
    expected.remove(&key(0));
    assert_contents(&cluster, "shop", &expected);
}

#[test]
fn a_fill_yields_to_the_value_of_a_cut_off_site() {
    let cluster = shop(2);
    load(&cluster, "shop", &numbered(2, |_| json!({"n": 1})));
    cluster.isolate(2);
    cluster.at(2, r#"patch shop 000000 {"currency":"CHF"}"#).ok();
    cluster.at(1, "update shop --fill /currency=EUR --yes").ok();
    cluster.heal(2);
    let currencies = ["CHF", "EUR"];
    assert_contents(&cluster, "shop", &numbered(2, |at| json!({"n": 1, "currency": currencies[at]})));
    assert_eq!(cluster.at(1, "conflicts list --json").ok().json_lines(), [] as [Value; 0]);
}

#[test]
fn an_edited_export_keeps_later_sales_deletes_and_changes() {
    let cluster = shop(1);
    let mut expected = numbered(5, |at| json!({"name": format!("item{at}"), "price": 4, "qty": 10}));
    load(&cluster, "shop", &expected);
    let exported = cluster.at(1, "export shop --csv").ok().text();
    for (line, at, field, value) in [("/qty=8", 0, "qty", 8), ("/price=6", 1, "price", 6), ("/price=7", 2, "price", 7)]
    {
        cluster.at(1, &format!("update shop /name=item{at} --set {line} --yes")).ok();
        expected.get_mut(&key(at)).unwrap()[field] = json!(value);
    }
    cluster.at(1, "delete shop 000003").ok();
    expected.remove(&key(3));
    let before = expected.clone();

    let edited = exported.replace("item0,4", "item0,5").replace("item2,4", "item2,5") + "new,jam,1,1\nTotal,,23,51,\n";
    let edited = edited.replace(',', ";").replace('\n', "\r\n");
    let import = |options: &str| cluster.at_with_input(1, &format!("import shop - --json{options}"), edited.as_bytes());
    import(" --dry-run").exits(6).says("/price: 4 -> 5");
    let summary = import("").exits(6).says("`/price` was changed to 7").says("footer").json();
    assert_eq!([&summary["put"], &summary["unchanged"], &summary["conflicts"]], [2, 3, 1]);
    assert_eq!(import(" --allow-partial").ok().json()["put"], 0);
    expected.get_mut(&key(0)).unwrap()["price"] = json!(5);
    expected.insert("new".to_owned(), json!({"name": "jam", "price": 1, "qty": 1}));
    assert_contents(&cluster, "shop", &expected);

    let undo = |summary: &Value| cluster.at(1, &format!("undo --run {} --yes", summary["run"].as_str().unwrap())).ok();
    undo(&summary);
    assert_contents(&cluster, "shop", &before);
    undo(&import(" --replace").ok().says("only the edited cells").json());
    assert_contents(&cluster, "shop", &before);
}

#[test]
fn a_repeated_import_keeps_the_sales_that_have_restored_the_exported_number() {
    let cluster = shop(1);
    cluster.at(1, "merge set shop /qty=@sum").ok();
    cluster.at(1, r#"put shop tea {"qty":10}"#).ok();
    let edited = cluster.at(1, "export shop --csv").ok().text().replace("tea,10,", "tea,15,");
    let import = || cluster.at_with_input(1, "import shop -", edited.as_bytes());
    import().ok();
    cluster.at(1, "increment shop tea -5 --field /qty").ok();
    import().exits(6).says("`/qty` was written again after the export");
    assert_eq!(cluster.at(1, "get shop tea").ok().json(), json!({"qty": 10}));
}

#[test]
fn a_statement_needs_no_header_and_loses_its_title_and_totals() {
    let cluster = shop(1);
    cluster.at(1, "keyspace type shop /amount=number").ok();
    let title = "Statement of May\nAccount;4711\n\n";
    let rows = "01.05.2026;Rent, May;-1.200,50\n02.05.2026;Sales;300,25\nTotal;;-900,25\n\nPrinted on 3 June\n";
    let import =
        |text: &str, options: &str| cluster.at_with_input(1, &format!("import shop - {options}"), text.as_bytes());
    import(rows, "--generate-keys a --delimiter ;").exits(2).says("--columns");
    import(&[title, rows].concat(), "--generate-keys a --columns day,,amount").ok().says("imported 2 records");
    import(&[title, "day;text;amount\n", rows].concat(), "--generate-keys b").ok().says("imported 2 records");
    assert_eq!(cluster.at(1, "report shop --sum /amount").ok().text(), "count\tsum(/amount)\n4\t-1800.5\n");
}

#[test]
fn an_undo_keeps_the_marks_of_offline_stores() {
    let cluster = shop(1);
    let id = "0b48d4a3-21ff-4265-8c20-79eb9f2c01ab";
    cluster.at(1, "keyspace create marks --kind lww").ok();
    for (user, value) in [("ada", format!("1 {id}").as_str()), ("bob", "12 void"), ("order", "1 pear")] {
        cluster.at_with_input(1, &format!("put marks {user}/{id} -"), value.as_bytes()).ok();
    }
    cluster.at(1, "undo --from-node 1 --keyspace marks --since 1h --yes").ok();
    assert_eq!(cluster.at(1, "scan marks --keys-only").ok().text(), format!("ada/{id}\nbob/{id}\n"));
}

#[test]
fn an_undo_names_a_counter_whose_later_increment_it_has_judged() {
    let cluster = shop(1);
    cluster.at(1, "keyspace create visits --kind counter").ok();
    let mistake = cluster.at(1, "increment visits home 500 --json").ok().json();
    cluster.at(1, "increment visits home 7").ok();
    for option in ["--dry-run", "--yes"] {
        let undone = cluster.at(1, &format!("undo {} {option}", mistake["gtid"].as_str().unwrap())).ok();
        assert!(undone.text().contains("sign or size"), "{}", undone.text());
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_report_finds_the_one_open_conflict_among_many_documents() {
        let cluster = shop(2);
        cluster.at(1, "keyspace require shop /id").ok();
        load(&cluster, "shop", &numbered(20_000, |id| json!({"id": id, "total": 1})));
        cluster.isolate(2);
        for node in [1, 2] {
            cluster.at(node, &format!(r#"patch shop 019999 {{"total":{node}0}}"#)).ok();
        }
        cluster.heal(2);
        converge(&cluster);
        cluster.at(1, "report shop --sum /total").ok().says("open conflict, as in `019999`");
    }
}
