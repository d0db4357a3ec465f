//! The certified Redis databases of a `polyarch dev` cluster.

use polyarch_client::Client;
use polyarch_client::redis::DatabaseId;

use crate::failure::Failure;

#[derive(Debug, Clone)]
pub(super) struct Databases(pub(super) Vec<DatabaseId>);

impl Databases {
    /// For a new cluster: the last database, which applications use only if they are configured to.
    pub(super) fn initial() -> Self {
        Self(DatabaseId::all().last().into_iter().collect())
    }

    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if text == "none" {
            return Ok(Self(Vec::new()));
        }
        let database = |number: &str| DatabaseId::try_from(number.trim().parse::<u8>().ok()?).ok();
        let databases = text.split(',').map(database).collect::<Option<_>>();
        databases.map(Self).ok_or("expected numbers from 0 to 15, separated by commas, or `none`")
    }

    /// Those that are certified now.
    pub(super) async fn certified(client: &Client) -> Result<Self, Failure> {
        let ids = client.certification().await?.keyspaces;
        let mut keyspaces = client.keyspaces().await?;
        keyspaces.retain(|keyspace| keyspace.id.is_redis() && ids.contains(&keyspace.id));
        let is_certified = |database: &DatabaseId| keyspaces.iter().any(|one| one.name == database.keyspace());
        Ok(Self(DatabaseId::all().filter(is_certified).collect()))
    }

    pub(super) async fn certify(&self, client: &Client) -> Result<(), Failure> {
        for database in &self.0 {
            client.certify_database(*database, |_| {}).await?;
        }
        Ok(())
    }
}
