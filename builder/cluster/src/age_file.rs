//! Files in the format of age, encrypted to the keys of a cluster's operators.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};
use anyhow::{Context as _, Result, anyhow, bail, ensure};

use super::keys;
use super::private_file::{self, Readers};

/// The environment variable with the path of the user's age key.
pub const KEY_VARIABLE: &str = "SLIPWAY_AGE_KEY";

/// Public keys by the names of their owners.
pub type Recipients = BTreeMap<String, String>;

pub fn key_path() -> Result<PathBuf> {
    match env::var_os(KEY_VARIABLE).filter(|path| !path.is_empty()) {
        Some(path) => Ok(path.into()),
        None => Ok(keys::default_directory()?.join("age.key")),
    }
}

/// A path that cannot be checked counts as a key, so that reading it reports the reason.
pub fn may_have_key() -> bool {
    key_path().is_ok_and(|path| path.try_exists().unwrap_or(true))
}

fn identities() -> Result<Vec<Identity>> {
    let path = key_path()?;
    let shown = path.display();
    let text = fs::read_to_string(&path).with_context(|| {
        format!("reading your age key {shown} (make one with age-keygen -o {shown}, or name its file in {KEY_VARIABLE})")
    })?;
    let found: Vec<Identity> = text.lines().filter_map(|line| line.trim().parse().ok()).collect();
    ensure!(
        !found.is_empty(),
        "{shown} has no line that begins with AGE-SECRET-KEY-1, as age-keygen writes it"
    );
    Ok(found)
}

/// The user's public keys.
pub fn own_recipients() -> Result<Vec<String>> {
    Ok(identities()?.iter().map(|identity| identity.to_public().to_string()).collect())
}

/// The error does not quote the text, which may be a private key.
pub fn recipient(text: &str) -> Result<Recipient> {
    text.trim()
        .parse()
        .map_err(|_| anyhow!("expected a public key such as age1…, which age-keygen -y FILE prints"))
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>> {
    let reading = || format!("decrypting {}", path.display());
    let (bytes, identities) = (fs::read(path).with_context(reading)?, identities().with_context(reading)?);
    let decryptor = Decryptor::new(bytes.as_slice()).with_context(reading)?;
    let mut reader = match decryptor.decrypt(identities.iter().map(|identity| identity as _)) {
        Err(DecryptError::NoMatchingKeys) => bail!(
            "{} is not encrypted to your key: ask a colleague to run slipway cluster encrypt --add NAME={}",
            path.display(),
            own_recipients()?.first().map_or("", String::as_str)
        ),
        outcome => outcome.with_context(reading)?,
    };
    let mut plain = Vec::new();
    reader.read_to_end(&mut plain).with_context(reading)?;
    Ok(plain)
}

pub(super) fn write(path: &Path, plain: &[u8], recipients: &Recipients) -> Result<()> {
    let encrypt = || -> Result<Vec<u8>> {
        let recipients = recipients.values().map(|text| recipient(text)).collect::<Result<Vec<_>>>()?;
        let encryptor = Encryptor::with_recipients(recipients.iter().map(|recipient| recipient as _))?;
        let mut writer = encryptor.wrap_output(Vec::new())?;
        writer.write_all(plain)?;
        Ok(writer.finish()?)
    };
    let bytes = encrypt().with_context(|| format!("encrypting {}", path.display()))?;
    private_file::write(path, &bytes, Readers::Everybody)
}

/// Each encryption gives other bytes, which git would show as a change.
pub(super) fn update(path: &Path, plain: &[u8], recipients: &Recipients) -> Result<()> {
    if path.exists() && read(path)? == plain { Ok(()) } else { write(path, plain, recipients) }
}
