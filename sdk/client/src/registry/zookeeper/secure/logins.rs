//! Turns the identities of a request into those of an ACL.
//!
//! The server chooses the hash of a digest, and a wrong one would lock the operators out. The connection
//! therefore logs in with each password, and reads the hash back from the ACL of a temporary node.

use zms_core::metadata::path::ROOT;
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Permission};

use super::SecureRequest;
use crate::{
    config::secret,
    registry::{
        port::RegistryError,
        zookeeper::{credentials::invalid, error::translate, grants::Identities},
    },
};

/// Not `Debug`, because it has passwords.
#[derive(PartialEq)]
enum Login {
    Digest { user: String, password: String },
    Known(AuthId),
}

pub(super) struct Logins {
    /// Empty if the connection's own identities are the operators.
    operators: Vec<Login>,
    services: Vec<Login>,
    has_identity: bool,
}

impl Logins {
    /// `known` are the identities of a registry that is secured already.
    pub(super) async fn parse(
        request: &SecureRequest,
        has_identity: bool,
        known: Option<&Identities>,
    ) -> Result<Self, RegistryError> {
        // The server hides the digests of the known identities from a client that is no operator.
        if known.is_some() && !has_identity {
            return Err(RegistryError::Denied { path: ROOT.to_owned() });
        }
        let (operators, services) = known.map_or_default(|it| (&it.operators[..], &it.services[..]));
        let operators = parse_all(&request.operators, operators).await?;
        let services = parse_all(&request.services, services).await?;
        if services.is_empty() {
            return Err(invalid(
                "the registry is not secured yet, so the services' identity is needed".to_owned(),
            ));
        }
        if operators.is_empty() && !has_identity {
            return Err(invalid(
                "the operators' identity is needed; set ZMS_ZK_AUTH or ZMS_ZK_SASL".to_owned(),
            ));
        }
        Ok(Self { operators, services, has_identity })
    }

    pub(super) async fn identities(&self, client: &Client) -> Result<Identities, RegistryError> {
        let own = if self.has_identity { logged_in(client).await? } else { Vec::new() };
        let mut session = Session { client, own: &own, added: Vec::new() };
        let mut identities = Identities::default();
        for (logins, ids) in
            [(&self.operators, &mut identities.operators), (&self.services, &mut identities.services)]
        {
            for login in logins {
                let id = session.id_of(login).await?;
                ids.extend(Some(id).filter(|id| !ids.contains(id)));
            }
        }
        if self.operators.is_empty() {
            identities.operators.clone_from(&own);
        }
        if identities.operators.iter().any(|id| identities.services.contains(id)) {
            return Err(invalid("operators and services need different identities".to_owned()));
        }
        if !identities.operators.iter().any(|id| session.has(id)) {
            return Err(invalid(
                "this connection must be one of the operators, or it would be locked out".to_owned(),
            ));
        }
        Ok(identities)
    }
}

struct Session<'a> {
    client: &'a Client,
    /// The identities with which the connection was opened.
    own: &'a [AuthId],
    added: Vec<(&'a Login, AuthId)>,
}

impl<'a> Session<'a> {
    fn has(&self, id: &AuthId) -> bool {
        self.own.contains(id) || self.added.iter().any(|(_, added)| added == id)
    }

    async fn id_of(&mut self, login: &'a Login) -> Result<AuthId, RegistryError> {
        let (user, password) = match login {
            Login::Known(id) => return Ok(id.clone()),
            Login::Digest { user, password } => (user, password),
        };
        if let Some((_, id)) = self.added.iter().find(|(added, _)| *added == login) {
            return Ok(id.clone());
        }
        let logs_in = self.client.auth("digest", format!("{user}:{password}").as_bytes());
        logs_in.await.map_err(|error| translate(ROOT, error))?;
        let new = logged_in(self.client).await?.into_iter().find(|id| !self.has(id));
        // A login that adds no identity is the connection's own.
        let id = new.or_else(|| self.own.iter().find(|id| id.scheme() == "digest").cloned());
        let id = id.ok_or_else(|| invalid(format!("the server has not accepted the digest of {user}")))?;
        self.added.push((login, id.clone()));
        Ok(id)
    }
}

async fn parse_all(given: &[String], known: &[AuthId]) -> Result<Vec<Login>, RegistryError> {
    if given.is_empty() {
        return Ok(known.iter().cloned().map(Login::Known).collect());
    }
    let given = given.to_vec();
    let parsed = tokio::task::spawn_blocking(move || given.iter().map(|text| parse(text)).collect()).await;
    parsed.map_err(|error| invalid(error.to_string()))?
}

/// Blocks. The errors quote no text that could be a password.
fn parse(text: &str) -> Result<Login, RegistryError> {
    let wrong = || invalid("an identity is USER:PASSWORD, or a USER of SASL".to_owned());
    let (user, password) = text.split_once(':').map_or((text, None), |(user, rest)| (user, Some(rest)));
    if user.is_empty() || user.contains('$') {
        return Err(wrong());
    }
    let Some(password) = password else { return Ok(Login::Known(AuthId::new("sasl", user))) };
    let password =
        secret::resolve(password).map_err(|error| invalid(format!("the password of {user}: {error}")))?;
    if password.is_empty() {
        return Err(invalid(format!("the password of {user} is empty")));
    }
    Ok(Login::Digest { user: user.to_owned(), password })
}

/// Returns the connection's logins. A client certificate does not count, because services may share it.
async fn logged_in(client: &Client) -> Result<Vec<AuthId>, RegistryError> {
    let path = format!("{ROOT}/identity-{:016x}", fastrand::u64(..));
    let own = [Acl::new(Permission::ALL, AuthId::authed())];
    let read = async {
        client.create(&path, &[], &CreateMode::Ephemeral.with_acls(Acls::new(&own))).await?;
        let (acl, _) = client.get_acl(&path).await?;
        client.delete(&path, None).await.map(|()| acl)
    };
    let acl = read.await.map_err(|error| translate(ROOT, error))?;
    let logins = acl.iter().filter(|entry| matches!(entry.scheme(), "digest" | "sasl"));
    Ok(logins.map(|entry| entry.auth_id().clone()).collect())
}
