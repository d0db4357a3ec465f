//! The texts in which libpq takes parameters: URLs, `KEYWORD=VALUE` pairs and service files.
//!
//! Errors quote nothing, because any part of a malformed text can belong to the password.

use percent_encoding::percent_decode_str;

use super::settings::invalid;
use crate::error::MirrorError;

pub(super) type Pairs = Vec<(String, String)>;

/// The parameters in what `psql` accepts as its database.
pub(super) fn parse(text: &str) -> Result<Pairs, MirrorError> {
    match text.split_once("://") {
        Some(("postgres" | "postgresql", rest)) => of_url(rest),
        Some((scheme, _)) if !scheme.contains('=') => {
            Err(invalid("expected a URL such as postgresql://USER@HOST/DATABASE"))
        }
        _ if text.contains('=') => of_keywords(text),
        _ if text.contains([':', '@']) => Err(invalid("a URL begins with postgresql://")),
        _ => Ok(vec![("dbname".to_owned(), text.to_owned())]),
    }
}

fn of_url(rest: &str) -> Result<Pairs, MirrorError> {
    let (rest, query) = split(rest, '?');
    let (authority, database) = split(rest, '/');
    let pairs = || query.split_terminator('&').map(|pair| split(pair, '='));
    let has_stray_sign = |(name, value): (&str, &str)| name.contains('@') || (name != "user" && value.contains('@'));
    if database.contains('@') || pairs().any(has_stray_sign) {
        return Err(invalid("in the URL's values, write @ as %40, / as %2F and ? as %3F"));
    }
    let (login, addresses) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = split(login, ':');
    let (hosts, ports): (Vec<_>, Vec<_>) = addresses.split(',').map(host_and_port).unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    let mut all = Pairs::new();
    for pair in parts.into_iter().chain(pairs()) {
        let (name, value) = if pair == ("ssl", "true") { ("sslmode", "require") } else { pair };
        let value = percent_decode_str(value).decode_utf8().map_err(|_| invalid("the URL is not UTF-8"))?;
        all.push((name.to_owned(), value.into_owned()));
    }
    Ok(all)
}

fn of_keywords(text: &str) -> Result<Pairs, MirrorError> {
    let malformed = || invalid("expected pairs such as host=reports password='a b'");
    let mut pairs = Pairs::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').ok_or_else(malformed)?;
        let after = after.trim_start();
        let is_quoted = after.starts_with('\'');
        let mut characters = after[usize::from(is_quoted)..].chars();
        let mut value = String::new();
        loop {
            match characters.next() {
                Some('\\') => value.extend(characters.next()),
                Some('\'') if is_quoted => break,
                Some(character) if is_quoted || !character.is_whitespace() => value.push(character),
                None if is_quoted => return Err(malformed()),
                _ => break,
            }
        }
        pairs.push((name.trim_end().to_owned(), value));
        rest = characters.as_str().trim_start();
    }
    Ok(pairs)
}

/// `None` if the file has no such service.
pub(super) fn of_service(file: &str, service: &str) -> Option<Pairs> {
    let mut lines = file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.find(|line| line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) == Some(service))?;
    let pairs = lines.take_while(|line| !line.starts_with('[')).map(|line| split(line, '='));
    Some(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

fn split(text: &str, separator: char) -> (&str, &str) {
    text.split_once(separator).unwrap_or((text, ""))
}

fn host_and_port(address: &str) -> (&str, &str) {
    match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => split(address, ':'),
    }
}
