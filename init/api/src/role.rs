//! Roles. A client's role is in the organization (`O=`) of its certificate.

use std::fmt;
use std::str::FromStr;

use crate::{Verb, wire};

wire! {
    /// Each role includes the ones before it, except that an operator may not upgrade.
    #[derive(Copy, Eq, PartialOrd, Ord, Hash)]
    pub enum Role {
        Reader,
        /// May read, and install signed updates
        Upgrader,
        /// May read, and control services
        Operator,
        /// All permissions, including reboot and shutdown
        Admin,
    }
}

/// Prefix in the certificate's organization.
const ORGANIZATION: &str = "slipway:";

impl Role {
    /// Lowest first.
    pub const ALL: [Self; 4] = [Self::Reader, Self::Upgrader, Self::Operator, Self::Admin];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Upgrader => "upgrader",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    pub fn organization(self) -> String {
        format!("{ORGANIZATION}{self}")
    }

    /// A certificate with several roles has none.
    pub fn of_organizations<'a>(organizations: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut roles =
            organizations.into_iter().filter_map(|text| text.strip_prefix(ORGANIZATION)?.parse().ok());
        let role = roles.next()?;
        roles.next().is_none().then_some(role)
    }

    pub fn may(self, verb: Verb) -> bool {
        let upgrades =
            matches!(verb, Verb::UpgradeOffer | Verb::UpgradeWrite | Verb::UpgradeBoot | Verb::EtcdLead);
        self >= verb.route().role || (self == Self::Upgrader && upgrades)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidRole;

impl fmt::Display for InvalidRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid role: use reader, upgrader, operator or admin")
    }
}

impl std::error::Error for InvalidRole {}

impl FromStr for Role {
    type Err = InvalidRole;

    fn from_str(text: &str) -> Result<Self, InvalidRole> {
        Self::ALL.into_iter().find(|role| role.as_str() == text).ok_or(InvalidRole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrader_changes_nothing_but_the_system() {
        let more = |role: Role| {
            let verbs = crate::verb::TABLE.iter().map(|route| route.verb);
            verbs.filter(|verb| role.may(*verb) && !Role::Reader.may(*verb)).collect::<Vec<_>>()
        };
        assert_eq!(
            more(Role::Upgrader),
            [Verb::EtcdLead, Verb::UpgradeOffer, Verb::UpgradeWrite, Verb::UpgradeBoot]
        );
        assert!(Role::Operator.may(Verb::Stop) && !Role::Operator.may(Verb::UpgradeBoot));
        assert!(crate::verb::TABLE.iter().all(|route| Role::Admin.may(route.verb)));
    }

    #[test]
    fn a_certificate_with_several_roles_has_none() {
        let of = |list: &[&str]| Role::of_organizations(list.iter().copied());
        assert_eq!(of(&["slipway:reader"]), Some(Role::Reader));
        assert_eq!(of(&["acme", "slipway:admin"]), Some(Role::Admin));
        for none in
            [&[][..], &["admin"], &["slipway:root"], &["slipway:"], &["slipway:reader", "slipway:admin"]]
        {
            assert_eq!(of(none), None, "{none:?}");
        }
    }
}
