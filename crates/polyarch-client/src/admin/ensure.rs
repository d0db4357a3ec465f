//! The schema that a program declares at each start.

use std::path::Path;

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Refusal, Request, Response};
use polyarch_model::cluster::catalog::FieldRules;
use polyarch_schema::{Cluster, Ensured, FILE_BYTES_MAX, Schema, SchemaError};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Schema: at the start of a program
impl Client {
    /// Creates a `doc` keyspace or completes its declarations, as `T` needs them, and returns its handle. It needs the
    /// cargo feature `schemars`.
    ///
    /// ```no_run
    /// #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    /// struct Product {
    ///     #[schemars(extend("x-type" = "text", "x-index" = true))]
    ///     name: String,
    ///     #[schemars(extend("x-merge" = "sum"))]
    ///     stock: i64,
    /// }
    ///
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let products = client.ensure::<Product>("products").await?;
    /// products.edit("lamp", |lamp| lamp.stock -= 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::ensure_schema`]. [`Error::Schema`] if an annotation of `T` cannot work.
    #[cfg(feature = "schemars")]
    pub async fn ensure<T: schemars::JsonSchema>(&self, keyspace: &str) -> Result<crate::Documents<T>, Error> {
        self.ensure_schema(&schema_of::<T>(keyspace)?).await?;
        let mut documents = self.documents(keyspace);
        documents.schema = Some(crate::typed::Defaults::new(|| schemars::schema_for!(T).to_value()).into());
        Ok(documents)
    }

    /// Adds the keyspaces and settings that are missing, and never removes or replaces one. It also works at a node that
    /// is cut off. If nothing is missing, it writes nothing and needs no role. Its warnings are also logged.
    ///
    /// To get the schema of a schema file, call `read_schema("schema.toml")?`, or `text.parse()?` with its text.
    ///
    /// # Errors
    /// As [`Client::get`]; the call can be repeated. [`Refusal::FieldRules`] if a stored setting contradicts the schema,
    /// or stored documents are missing a required field.
    pub async fn ensure_schema(&self, schema: &Schema) -> Result<Ensured, Error> {
        let ensured = schema.ensure(&self.in_session()).await?;
        for warning in &ensured.warnings {
            tracing::warn!("{warning}");
        }
        Ok(ensured)
    }
}

/// The schema that [`Client::ensure`] derives from a type.
///
/// # Errors
/// If an annotation of `T` cannot work.
#[cfg(feature = "schemars")]
pub fn schema_of<T: schemars::JsonSchema>(keyspace: &str) -> Result<Schema, SchemaError> {
    Schema::from_json_schema(keyspace, schemars::schema_for!(T).as_value())
}

/// Reads a schema file, and the merge rules that it names.
///
/// # Errors
/// If a file cannot be read, or is invalid.
pub fn read_schema(path: impl AsRef<Path>) -> Result<Schema, SchemaError> {
    let read = |path: &Path| {
        polyarch_toml::read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    let path = path.as_ref();
    Schema::parse(&read(path).map_err(SchemaError::Source)?, &|file| read(&path.with_file_name(file)))
}

#[doc(hidden)]
impl Cluster for Client {
    type Error = Error;

    async fn read(&self, request: Request) -> Result<Response, Error> {
        self.call(request, Some).await
    }

    async fn run(&self, command: Command) -> Result<(), Error> {
        match command {
            Command::CertifyDatabase(database) => self.certify_database(database, |_| {}).await.map(drop),
            command => self.administer(command, written).await.map(drop),
        }
    }

    async fn set_fields(&self, keyspace: &str, rules: FieldRules) -> Result<(), Error> {
        self.set_field_rules(keyspace, rules).await.map(drop)
    }

    fn refused(refusal: Refusal) -> Error {
        Error::Refused(refusal)
    }

    fn refusal(error: &Error) -> Option<&Refusal> {
        error.refusal()
    }
}
