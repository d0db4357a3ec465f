//! All keys of a profile file: a [`Profile`], whose fields are fixed, and the placement.

use std::env;
use std::io;
use std::path::Path;

use polyarch_transport::PlacementName;

use crate::client::Client;
use crate::error::Error;
use crate::profile::{PROFILE_ENV, Profile, ProfileError};

/// The maximum size of a profile file.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 10;

/// A profile file that may have the key `placement`, which [`Profile::load`] rejects.
///
/// ```no_run
/// # fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let client = polyarch_client::ClientSettings::load("till.toml")?.connect()?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientSettings {
    /// The nodes, the credentials and the timeout.
    pub profile: Profile,
    /// The placement, or `None` for the root.
    pub placement: Option<PlacementName>,
}

impl ClientSettings {
    /// As [`Profile::load`].
    ///
    /// # Errors
    /// [`ProfileError`] if the file cannot be read or is invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, ProfileError> {
        let path = path.as_ref();
        let text = polyarch_toml::read(path, FILE_BYTES_MAX).map_err(|cause| match cause.kind() {
            io::ErrorKind::NotFound => ProfileError::Missing { path: path.to_owned() },
            _ => ProfileError::Unreadable { path: path.to_owned(), cause },
        })?;
        let (profile, placement) = Profile::parse_with_placement(&text, path)?;
        for (key, file) in [("ca", &profile.ca), ("cert", &profile.cert), ("key", &profile.key)] {
            if let Some(problem) = polyarch_toml::path_problem(file) {
                return Err(ProfileError::InvalidPath { path: path.to_owned(), key, problem });
            }
        }
        Ok(Self { profile, placement })
    }

    /// As [`Profile::from_env`].
    ///
    /// # Errors
    /// [`ProfileError::NotSet`] if the variable is unset or empty. Otherwise as [`ClientSettings::load`].
    pub fn from_env() -> Result<Self, ProfileError> {
        let path = env::var_os(PROFILE_ENV).filter(|path| !path.is_empty());
        Self::load(path.ok_or(ProfileError::NotSet)?)
    }

    /// Creates a client of the placement.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect(self) -> Result<Client, Error> {
        let client = Client::connect(self.profile)?;
        Ok(self.placement.map_or_else(|| client.clone(), |placement| client.placement(&placement)))
    }
}

impl From<Profile> for ClientSettings {
    fn from(profile: Profile) -> Self {
        Self { profile, placement: None }
    }
}
