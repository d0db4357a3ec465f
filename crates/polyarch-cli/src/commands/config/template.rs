//! `polyarch config template`: a commented configuration file for a server.

use std::net::SocketAddr;
use std::path::Path;

use clap::Args;
use polyarch_client::NodeAddress;
use polyarch_node::NodeSettings;
use toml::Value;

use crate::failure::Failure;
use crate::terminal::Output;

/// Print a commented configuration file for a server
#[derive(Debug, Args)]
#[command(after_help = "\
The file uses the paths of the Debian package: /etc/polyarch for certificates and /var/lib/polyarch for data.

Example:
  polyarch config template --server-id 1 --address db1:7400 --peers db1:7400,db2:7400,db3:7400 > node.toml")]
pub(crate) struct Template {
    /// Server id of the node's certificate
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    server_id: u32,
    /// Address at which members and clients reach this node
    #[arg(long, value_name = "HOST:PORT", default_value = "db1.example.com:7400")]
    address: NodeAddress,
    /// Addresses of the members, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<NodeAddress>,
    /// TCP address for metrics and health checks
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7400")]
    metrics: SocketAddr,
    /// Server id of the node that creates the cluster in `polyarch start`
    #[arg(long, value_name = "N")]
    founder: Option<u32>,
    /// Server ids of the first voters, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "founder")]
    voters: Vec<u32>,
    /// File with the password of the first administrator
    #[arg(long, value_name = "FILE", requires = "founder")]
    admin_password_file: Option<String>,
}

impl Template {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let text = self.text();
        NodeSettings::parse(&text, Path::new("the template"))?;
        let mut output = Output::stdout();
        text.lines().try_for_each(|line| output.line(line))?;
        output.flush()
    }

    fn text(&self) -> String {
        let address = self.address.as_str();
        let wildcard = if address.starts_with('[') { "[::]" } else { "0.0.0.0" };
        format!(
            include_str!("template.toml"),
            listen = format_args!("{wildcard}:{}", address.rsplit(':').next().unwrap_or_default()),
            advertise = Value::from(vec![address]),
            peers = Value::from(self.peers.iter().map(NodeAddress::as_str).collect::<Vec<_>>()),
            server_id = self.server_id,
            metrics = self.metrics,
            founder = setting("founder", self.founder.map(Value::from), "1"),
            voters = setting("voters", (!self.voters.is_empty()).then(|| self.voters.clone().into()), "[1, 2, 3]"),
            password =
                setting("admin_password_file", self.admin_password_file.clone().map(Value::from), "\"admin-password\""),
        )
    }
}

/// The line of a setting, or an example in a comment.
fn setting(key: &str, value: Option<Value>, example: &str) -> String {
    value.map_or_else(|| format!("#   {key} = {example}"), |value| format!("{key} = {value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_in_comments_are_the_defaults() {
        let (address, metrics) = ("[2001:db8::1]:7500".parse().unwrap(), "[::1]:9000".parse().unwrap());
        let peers = vec!["db1:7400".parse().unwrap()];
        let (founder, voters, admin_password_file) = (Some(1), vec![1, 2], None);
        let text = Template { server_id: 2, address, peers, metrics, founder, voters, admin_password_file }.text();
        let enabled = text.lines().map(|line| line.strip_prefix('#').filter(|it| it.starts_with(char::is_alphabetic)));
        let enabled: Vec<&str> = enabled.zip(text.lines()).map(|(setting, line)| setting.unwrap_or(line)).collect();
        let parse = |text: &str| NodeSettings::parse(text, Path::new("node.toml")).unwrap();
        assert_ne!(enabled.join("\n"), text.trim_end());
        assert_eq!(parse(&enabled.join("\n")), parse(&text));
        assert_eq!(parse(&text).config.listen.to_string(), "[::]:7500");
        assert_eq!(parse(&text).bootstrap.voters, [1, 2]);
    }
}
