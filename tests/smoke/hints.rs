//! Mistakes of new users, and the errors that name the remedy.

use crate::shared::cluster_with;

#[test]
fn a_pipe_receives_siblings_only_as_lines_of_text() {
    let cluster = cluster_with("piped", "mv");
    let put =
        |key: &str, value: &[u8]| cluster.at_with_input(1, &format!("put piped {key} - --nothing-seen"), value).ok();
    for (key, second) in [("lines", &b"b\n"[..]), ("binary", b"\xff"), ("pages", b"b\nc")] {
        put(key, b"a");
        put(key, second);
    }
    assert_eq!(cluster.at(1, "get piped lines").ok().text(), "a\nb\n\n");
    for key in ["binary", "pages"] {
        assert_eq!(cluster.at(1, &format!("get piped {key}")).exits(3).says("--json").text(), "");
        cluster.at(1, &format!("get piped {key} --json")).ok();
    }
}

#[test]
fn an_error_names_what_the_user_meant() {
    let cluster = cluster_with("hinted-mv", "mv");
    cluster.everywhere("keyspace create hinted-doc --kind doc");
    cluster.at(1, "get hintde-mv a").exits(3).says("did you mean `hinted-mv`?");
    cluster.at(1, "merge add hinted-mv /n=max").exits(3).says("`doc`").says("`update`");
    cluster.at(1, "merge add hinted-doc /n=sum").exits(3).says("`@sum`");
    cluster.everywhere("keyspace pin hinted-doc 1");
    cluster.at(1, "node remove 1").exits(3).says("hinted-doc").says("certify voters").says("node drain 1");
}
