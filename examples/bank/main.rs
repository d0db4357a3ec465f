//! Three branches of a bank transfer money between the same accounts concurrently. A certified keyspace keeps the total
//! constant, and no account is overdrawn.

use std::time::Duration;

use futures_util::future::try_join_all;
use polyarch::{Client, Error, KeyspaceKind, Refusal, TestCluster};

const ACCOUNTS: [&str; 4] = ["north", "east", "south", "west"];
const OPENING_BALANCE: i64 = 100;
const TRANSFERS_PER_BRANCH: usize = 40;

/// Moves money if the account has enough. Returns whether it did.
async fn transfer(branch: &Client, from: &str, to: &str, amount: i64) -> Result<bool, Error> {
    branch
        .transaction(|tx| async move {
            let available: i64 = tx.get_json("accounts", from).await?.unwrap_or(0);
            if available < amount {
                return Ok(false);
            }
            let received: i64 = tx.get_json("accounts", to).await?.unwrap_or(0);
            tx.put_json("accounts", from, &(available - amount))?;
            tx.put_json("accounts", to, &(received + amount))?;
            Ok(true)
        })
        .await
}

/// All balances at one moment.
async fn balances(branch: &Client) -> Result<Vec<i64>, Error> {
    branch
        .transaction(|tx| async move {
            let balances = try_join_all(ACCOUNTS.map(|account| tx.get_json("accounts", account))).await?;
            Ok(balances.into_iter().flatten().collect())
        })
        .await
}

/// One branch's transfers. Returns how many had enough money.
async fn serve_customers(branch: &Client, number: usize) -> Result<usize, Error> {
    let mut paid = 0;
    for customer in 0..TRANSFERS_PER_BRANCH {
        let from = (customer + number) % ACCOUNTS.len();
        let to = (from + number) % ACCOUNTS.len();
        let amount = 10 + (customer * 37 % 80) as i64;
        paid += usize::from(transfer(branch, ACCOUNTS[from], ACCOUNTS[to], amount).await?);
    }
    Ok(paid)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::start(3).await?;
    // A transfer is repeated until the timeout, and can lose to the other branches for as long as they are busy.
    let branches = [1, 2, 3].map(|server_id| cluster.client(server_id).with_timeout(Duration::from_mins(2)));
    let [first, _, third] = &branches;
    first.set_voters(&[1, 2, 3]).await?;
    first.create_certified_keyspace("accounts", KeyspaceKind::Lww).await?;
    first.create_keyspace("feedback", KeyspaceKind::Set).await?;
    for account in ACCOUNTS {
        first.put("accounts", account, OPENING_BALANCE.to_string()).await?;
    }
    cluster.sync().await?;

    let paid = try_join_all(branches.iter().zip(1..).map(|(branch, number)| serve_customers(branch, number))).await?;
    println!("Three branches made {} of {} transfers.", paid.iter().sum::<usize>(), 3 * TRANSFERS_PER_BRANCH);

    println!("Branch 3 is cut off.");
    cluster.cut(3).await?;
    let rejected = transfer(&third.with_timeout(Duration::from_secs(1)), "north", "south", 1).await;
    assert!(matches!(rejected, Err(Error::Refused(Refusal::NoQuorum { .. }))), "{rejected:?}");
    third.add("feedback", "branch 3", ["closed for transfers"]).await?;
    println!("  It has no quorum for a transfer, but still writes to other keyspaces.");
    transfer(first, "north", "south", 1).await?;
    println!("  Branches 1 and 2 continue.");
    cluster.heal(3).await?;

    for (branch, number) in branches.iter().zip(1..) {
        let balances = balances(branch).await?;
        let total: i64 = balances.iter().sum();
        println!("Branch {number}: {balances:?}, total {total}");
        assert!(total == OPENING_BALANCE * ACCOUNTS.len() as i64 && balances.iter().all(|balance| *balance >= 0));
    }
    cluster.stop().await;
    Ok(())
}
