//! Polyarch is a multi-master key-value store. Every node accepts writes, even when it is cut off from the others, and
//! nodes replicate until they converge. The kind of a keyspace determines whether concurrent writes are merged or kept
//! as siblings.
//!
//! This crate contains the client, the server and the `polyarch` binary. An application that only connects to a cluster
//! should depend on `polyarch-client` instead, which compiles no storage engine.
//!
//! # Using a cluster
//!
//! A [`Client`] reads and writes a cluster. A [`Session`] also guarantees read-your-writes after a failover. The
//! [`client`] module documents typed handles, scans, retries and errors.
//!
//! ```no_run
//! use polyarch::{Client, KeyspaceKind, Profile};
//!
//! # async fn example() -> Result<(), polyarch::Error> {
//! let session = Client::connect(Profile::load("client.toml")?)?.session();
//! session.create_keyspace("carts", KeyspaceKind::Mv).await?;
//! let carts = session.keyspace("carts");
//! carts.put("ada", "2 apples").await?;
//! for value in carts.get("ada").await?.iter().flat_map(|record| record.values()) {
//!     println!("{}", String::from_utf8_lossy(value));
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Embedding a node
//!
//! A [`Node`] runs a server inside the application, as `polyarch serve` does. It needs a configuration file, and a data
//! directory that [`node::init`] or [`node::join`] has initialized. [`Node::connect`] sends it requests without a
//! network connection.
//!
//! ```no_run
//! use polyarch::{Node, NodeConfig};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let config = NodeConfig::load("node-1.toml".as_ref())?;
//! let node = Node::start(&config)?;
//! println!("listening on {}", node.address());
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Cargo features
//!
//! | feature | default | effect |
//! |---|---|---|
//! | `cli` | on | Builds the `polyarch` binary. The client and the node do not need it. |
//! | `fjall` | on | Adds the fjall state store backend. The sled backend is always included. |

pub use polyarch_client as client;
pub use polyarch_node as node;

pub use polyarch_client::{
    Batch, Client, Credentials, Documents, Dot, Error, Filter, Find, Hlc, Keyspace, KeyspaceKind, NodeAddress, Profile,
    Record, Refusal, Scan, ScanStream, SealedContext, Session, SiblingView, StatusView, Supersede, Transaction,
    Written,
};
pub use polyarch_node::{Node, NodeConfig};

/// Compiles the README's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
