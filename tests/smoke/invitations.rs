//! Whom an invitation admits, and what a new member has left to send.

use polyarch::Node;
use tempfile::tempdir;

use crate::embedded::{assert_fails, visit};

#[tokio::test]
async fn an_invitation_admits_one_machine_through_any_member() {
    let directory = tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let office = Node::open(path("office")).await.unwrap();
    let used = office.invite_new().unwrap();
    let branch = Node::join(path("branch"), &used).await.unwrap();
    assert_fails(Node::join(path("copy"), &used).await, "another machine has used it");
    assert_fails(Node::join(path("copy"), &office.invite(2).unwrap()).await, "that member is running");
    assert_eq!(visit(&branch.client()).await, 1);

    let later = office.invite_new().unwrap();
    assert_eq!([later.server_id(), office.invite_new().unwrap().server_id()], [3, 4]);
    office.stop().await;
    let laptop = Node::join(path("laptop"), &later).await.unwrap();
    assert_eq!(visit(&laptop.client()).await, 2);
}

#[tokio::test]
async fn a_node_counts_its_unsent_writes_also_after_a_restart() {
    let directory = tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let unsent = async |node: &Node| node.client().status().await.unwrap().unsent();
    let office = Node::open(path("office")).await.unwrap();
    visit(&office.client()).await;
    let laptop = Node::join(path("laptop"), &office.invite_new().unwrap()).await.unwrap();
    let sent = async {
        while unsent(&laptop).await > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), sent).await.unwrap();
    office.stop().await;
    for _ in 0..3 {
        visit(&laptop.client()).await;
    }
    assert_eq!(unsent(&laptop).await, 3);
    laptop.stop().await;
    assert_eq!(unsent(&Node::open(path("laptop")).await.unwrap()).await, 3);
}
