//! The severity of a vulnerability, as its feed rates it.

use serde::Serialize;

/// An unrated vulnerability may be critical, so it ranks above those that are known to be minor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum Severity {
    Unimportant,
    Low,
    #[default]
    Unrated,
    Medium,
    High,
    Critical,
}

impl From<Severity> for &str {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Unimportant => "unimportant",
            Severity::Low => "low",
            Severity::Unrated => "unrated",
            Severity::Medium => "medium",
            Severity::High => "high",
            Severity::Critical => "critical",
        }
    }
}

impl Severity {
    pub(super) fn of_debian(urgency: &str) -> Self {
        let rated = [Self::Unimportant, Self::Low, Self::Medium, Self::High];
        rated.into_iter().find(|it| urgency.starts_with(<&str>::from(*it))).unwrap_or_default()
    }

    /// None unless the vector is of CVSS 3.
    pub(super) fn of_cvss(vector: &str) -> Option<Self> {
        Some(match base_score(vector)? {
            9.0.. => Self::Critical,
            7.0.. => Self::High,
            4.0.. => Self::Medium,
            0.1.. => Self::Low,
            _ => Self::Unimportant,
        })
    }
}

/// The formula and weights of CVSS 3.1.
fn base_score(vector: &str) -> Option<f64> {
    let metrics = vector.strip_prefix("CVSS:3.")?;
    let value = |name: &str| metrics.split('/').find_map(|it| it.strip_prefix(name)?.strip_prefix(':'));
    let weight = |name, letters: &str, weights: &[f64]| weights.get(letters.find(value(name)?)?).copied();
    let changes_scope = value("S")? == "C";
    let spared = |name| Some(1.0 - weight(name, "HLN", &[0.56, 0.22, 0.0])?);
    let loss = 1.0 - spared("C")? * spared("I")? * spared("A")?;
    let (impact, privileges, factor) = match changes_scope {
        true => (7.52 * (loss - 0.029) - 3.25 * (loss - 0.02).powi(15), [0.85, 0.68, 0.5], 1.08),
        false => (6.42 * loss, [0.85, 0.62, 0.27], 1.0),
    };
    let exploitability = 8.22
        * weight("AV", "NALP", &[0.85, 0.62, 0.55, 0.2])?
        * weight("AC", "LH", &[0.77, 0.44])?
        * weight("PR", "NLH", &privileges)?
        * weight("UI", "NR", &[0.85, 0.62])?;
    Some(if impact > 0.0 {
        ((factor * (impact + exploitability)).min(10.0) * 10.0).ceil() / 10.0
    } else {
        0.0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_get_their_published_scores() {
        for (vector, score) in [
            ("CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H", Some(9.8)),
            ("CVSS:3.1/AV:N/AC:H/PR:L/UI:N/S:C/C:H/I:H/A:H", Some(8.5)),
            ("CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:L/I:L/A:N", Some(6.5)),
            ("CVSS:3.1/AV:N", None),
        ] {
            assert_eq!(base_score(vector), score, "{vector}");
        }
    }
}
