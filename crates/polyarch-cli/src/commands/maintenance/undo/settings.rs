//! Restores the settings of a keyspace that a selected write has dropped or truncated.

use polyarch_client::redis::DatabaseId;
use polyarch_client::{Client, Error, FieldRules, KeyspaceId, KeyspaceSchema, Owner, Refusal, Schema};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_undo::{Dropped, SelectedKeyspace, Setting};

use crate::failure::Failure;
use crate::terminal::{counted, quoted};

/// Restores the missing settings, and the keyspace itself if it is absent.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) async fn restore(keyspace: &mut SelectedKeyspace, client: &Client) -> Result<(), Failure> {
    let Some(Dropped { id: old, catalog, .. }) = keyspace.drops.first() else { return Ok(()) };
    let name = &keyspace.name;
    for setting in &keyspace.missing_settings {
        match setting {
            Setting::Definition => create(keyspace, *old, catalog, client).await?,
            Setting::Rules => {
                client.set_field_rules(name, FieldRules { rules: catalog.field_rules(*old).to_vec() }).await?;
            }
            Setting::Required => restore_required(keyspace, client).await?,
            Setting::Indexes => {
                for paths in catalog.indexes(*old) {
                    client.add_index(name, paths).await?;
                }
            }
            Setting::Strict => _ = client.set_strict(name, true).await?,
            Setting::SizeLimit => _ = client.set_size_limit(name, catalog.size_limit(*old)).await?,
            Setting::Ranges => {
                let Some(ownership) = catalog.ownership(*old) else { continue };
                let owned = |(range, owner)| if let Owner::Server(id) = owner { Some((range, id)) } else { None };
                let ranges: Vec<_> = ownership.ranges().into_iter().filter_map(owned).collect();
                client.set_ranges(name, ranges).await?;
            }
            Setting::Policy => {
                let Some(ownership) = catalog.ownership(*old) else { continue };
                client.set_routing_policy(name, ownership.policy()).await?;
            }
            Setting::Controls => restore_controls(name, *old, catalog, client).await?,
            Setting::Ids(count) => _ = client.skip_ids(name, *count).await?,
            _ => return Err(Failure::refused(format_args!("cannot {}", setting.step()))),
        }
    }
    if keyspace.id.is_none() {
        keyspace.id =
            client.keyspaces().await?.iter().find(|view| view.by_name && view.name == *name).map(|view| view.id);
    }
    Ok(())
}

async fn restore_controls(name: &str, old: KeyspaceId, catalog: &Catalog, client: &Client) -> Result<(), Error> {
    let had = KeyspaceSchema::of(catalog, &old.to_string()).expect("the catalog precedes the drop");
    if had.controls.history_of.is_some() {
        let mut schema = Schema::default();
        schema.keyspaces.entry(name.to_owned()).or_insert(had.bare()).controls = had.controls.clone();
        return client.ensure_schema(&schema).await.map(drop);
    }
    let mut controls = client.controls(name).await?;
    // The node checks them as new guards.
    let restored = had.controls.guards.into_iter().map(|(name, guard)| (name, guard.with_clear_conditions()));
    controls.guards = restored.chain(controls.guards).collect();
    client.set_controls(name, &controls).await?;
    client.set_history(name, controls.history.or(had.controls.history)).await.map(drop)
}

/// Documents that were written since the drop must not disappear unnoticed.
async fn restore_required(keyspace: &SelectedKeyspace, client: &Client) -> Result<(), Failure> {
    match client.set_required(&keyspace.name, keyspace.declarations.required.patterns()).await {
        Ok(_) => Ok(()),
        Err(Error::Refused(Refusal::DocumentsAffected { count, key })) => Err(Failure::refused(format_args!(
            "keyspace `{}` now has {} without a field that it required, such as {}",
            keyspace.name,
            counted(count, "document"),
            quoted(&key)
        ))
        .hint("complete or delete such documents, or set other fields with `polyarch keyspace require`")),
        Err(error) => Err(error.into()),
    }
}

async fn create(keyspace: &SelectedKeyspace, old: KeyspaceId, catalog: &Catalog, client: &Client) -> Result<(), Error> {
    let SelectedKeyspace { name, kind, .. } = keyspace;
    let sequence = catalog.sequence(old);
    let database = DatabaseId::named(name).filter(|_| old.is_redis());
    match (database, catalog.certification().certifies(old)) {
        (Some(database), true) => client.certify_database(database, |_| {}).await?,
        (Some(database), false) => client.create_database(database).await?,
        (None, true) => client.create_certified_keyspace_with(name, *kind, sequence).await?,
        (None, false) => client.create_keyspace_with_sequence(name, *kind, sequence).await?,
    };
    Ok(())
}
