//! `polyarch cluster new`: the CA, the administrator's profile and an invitation for each machine.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use polyarch_client::{Identity, NodeAddress, Profile, Topology};
use polyarch_transport::ClusterName;
use polyarch_transport::certs::{CertificateOptions, create_ca, issue};
use serde_json::json;
use tempfile::TempDir;

use super::{Machine, address};
use crate::failure::Failure;
use crate::local_cluster::files::profile_path;
use crate::terminal::{Output, shell_word};

const FOUNDER: u32 = 1;
const FIRST_VOTERS_MAX: u32 = 5;

/// Write the certificates, a client profile and one file for each machine of a new cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Each machine runs `polyarch start node-ID.invitation`, in any order. Keep these files secret: each has a node's key. The \
command contacts no machine, and never changes an existing directory.

With --json: {\"cluster\", \"profile\", \"machines\": [{\"server_id\", \"address\", \"invitation\"}]}

Examples:
  polyarch cluster new kv 10.0.0.1 10.0.0.2 10.0.0.3
  polyarch cluster new kv db1.example db2.example:7500 db3.example --topology ring")]
pub(crate) struct New {
    /// Cluster name: letters a-z, digits and `-`
    name: ClusterName,
    /// The machines, in the order of their server ids. The default port is UDP 7400
    #[arg(value_name = "HOST[:PORT]", required = true, num_args = 1..=64, value_parser = address::parse)]
    addresses: Vec<NodeAddress>,
    /// The links between the machines
    #[arg(long, value_enum, default_value = "mesh")]
    topology: Shape,
    /// The directory to create [default: NAME]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shape {
    /// Link every member to every other member
    Mesh,
    /// Link each member to the next
    Ring,
    /// Link the first member to all others
    Star,
}

impl New {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.check_addresses()?;
        let directory = self.dir.clone().unwrap_or_else(|| self.name.as_str().into());
        if fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_some()) || directory.is_file() {
            return Err(Failure::usage(format_args!("{} exists; nothing was changed", directory.display())).hint(
                "`polyarch cluster add` invites another machine, and --dir names the directory of another cluster",
            ));
        }
        // An interrupted command must leave nothing that looks like a cluster.
        let unwritable = |error| Failure::file(&directory, &error);
        let absolute = std::path::absolute(&directory).map_err(unwritable)?;
        let parent = absolute.parent().unwrap_or(&absolute);
        let temporary = fs::create_dir_all(parent).and_then(|()| TempDir::new_in(parent)).map_err(unwritable)?;
        let staged = temporary.path().join("cluster");
        self.write(&staged)?;
        fs::rename(&staged, &directory).map_err(unwritable)?;
        self.print(&directory, &absolute)
    }

    fn check_addresses(&self) -> Result<(), Failure> {
        for (index, address) in self.addresses.iter().enumerate() {
            let earlier = &self.addresses[..index];
            if earlier.contains(address) {
                return Err(Failure::usage(format_args!("{address} is given twice; nothing was changed"))
                    .hint("nodes on one machine need different ports"));
            }
            earlier.iter().try_for_each(|other| address::check_pair(address, other))?;
        }
        Ok(())
    }

    fn machines(&self) -> impl Iterator<Item = Machine> {
        (FOUNDER..).zip(&self.addresses).map(|(server_id, address)| Machine { server_id, address: address.clone() })
    }

    fn write(&self, directory: &Path) -> Result<(), Failure> {
        let options = CertificateOptions::default();
        create_ca(directory, &self.name, &options)?;
        let name = "admin".parse().expect("the name is well formed");
        issue(directory, &Identity::Client { cluster: self.name.clone(), name }, &options)?;
        let profile = Profile::new(self.addresses.clone(), "ca.pem", "client-admin.pem", "client-admin.key");
        let path = profile_path(directory);
        fs::write(&path, profile.to_toml()).map_err(|error| Failure::file(&path, &error))?;
        let topology = match self.topology {
            Shape::Mesh => Topology::Mesh,
            Shape::Ring => Topology::Ring,
            Shape::Star => Topology::Star { hubs: Vec::new() },
        };
        let voters = first_voters(self.addresses.len() as u32);
        for machine in self.machines() {
            let mut draft = machine.draft(directory, &[], false)?;
            let others = self.addresses.iter().filter(|address| **address != machine.address);
            draft.peers = others.map(ToString::to_string).collect();
            machine.write(directory, &draft.for_new_cluster(FOUNDER, &voters, &topology)?)?;
        }
        Ok(())
    }

    fn print(&self, directory: &Path, absolute: &Path) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            let machines: Vec<_> = self.machines().map(|machine| machine.json(directory)).collect();
            let profile = profile_path(directory);
            output.json(
                &json!({"cluster": self.name.as_str(), "profile": profile.to_string_lossy(), "machines": machines}),
            )?;
            return output.flush();
        }
        output.line(format_args!(
            "{} has the files of cluster {}. Keep them secret.",
            directory.display(),
            self.name
        ))?;
        output.line("\nCopy each machine's file to it, and run there, in any order:")?;
        let width = self.addresses.iter().map(|address| address.as_str().len()).max().unwrap_or_default();
        for machine in self.machines() {
            let command = machine.start_command(&self.addresses);
            output.line(format_args!("  {:width$}  {command}", machine.address.as_str()))?;
        }
        output.line("\nWhen all of them run, continue here:")?;
        output.line(format_args!("  export POLYARCH_PROFILE={}", shell_word(&profile_path(absolute))))?;
        output.line("  polyarch keyspace create notes --kind lww")?;
        output.line("  polyarch put notes hello world --write-concern all")?;
        output.flush()
    }
}

/// An even number of voters tolerates no more failures than the odd number below it.
fn first_voters(machines: u32) -> Vec<u32> {
    let odd = if machines.is_multiple_of(2) { machines - 1 } else { machines };
    (FOUNDER..=odd.min(FIRST_VOTERS_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_voters_are_an_odd_number_up_to_five() {
        assert_eq!([1, 2, 3, 4, 5, 9].map(|machines| first_voters(machines).len()), [1, 1, 3, 3, 5, 5]);
    }
}
