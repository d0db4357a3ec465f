//! Two embedded nodes edit one document while they are cut off, and then resolve its conflict.

use polyarch::TestCluster;

#[derive(Debug, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Job {
    note: String,
    phone: String,
    #[schemars(extend("x-merge" = "sum"))]
    price: i64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::start(2).await?;
    let workshop = cluster.client(1).ensure::<Job>("jobs").await?;
    let desk = cluster.client(2).ensure::<Job>("jobs").await?;
    workshop.put("job/1", &Job { price: 10, ..Job::default() }).await?;

    cluster.cut(2).await?;
    workshop.edit("job/1", |job| job.price += 40).await?;
    workshop.edit("job/1", |job| job.note = "new cable".into()).await?;
    desk.edit("job/1", |job| job.price += 5).await?;
    desk.edit("job/1", |job| job.phone = "555-0100".into()).await?;
    desk.edit("job/1", |job| job.note = "call first".into()).await?;
    cluster.heal(2).await?;

    let job = desk.read("job/1").await?.ok_or("the job is missing")?;
    println!("price {}, phone {}", job.price, job.phone);
    for note in &job.conflicts()["/note"] {
        println!("node {} wrote {}", note.server_id(), note.value);
    }

    desk.resolve(&job, "note", |notes: Vec<String>| Some(notes.join("; "))).await?;
    cluster.sync().await?;
    println!("{:?}", workshop.get("job/1").await?);
    cluster.stop().await;
    Ok(())
}
