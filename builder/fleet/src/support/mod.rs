//! Makes one archive with all that a bug report needs, and removes the secrets that it can recognise.
//! Parts that do not answer are listed in it.

mod machine;
mod objects;
mod scrub;

use std::io::Write;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use cluster::{directory, text};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use progress::{Amount, Outcome, Progress};
use serde_json::{Value, json};

use self::scrub::{Known, Scrubber};
use crate::kubernetes::Kubernetes;
use crate::node::{Machine, Target};

const MACHINES_AT_ONCE: usize = 16;

enum File {
    Json(Value),
    Text(String),
}

/// The files of a machine or of Kubernetes.
#[derive(Default)]
struct Parts {
    files: Vec<(String, File)>,
    /// Why others are absent.
    missing: Vec<String>,
}

#[derive(Debug)]
pub struct Support<'a> {
    pub directory: &'a Path,
    pub target: &'a Target,
    /// Or why there is no client.
    pub api: Result<Kubernetes>,
    pub progress: &'a Progress,
}

impl Support<'_> {
    /// Writes a tar file with gzip. Returns a line for each missing part.
    pub async fn write(&self, to: impl Write) -> Result<Vec<String>> {
        let (mut known, mut objects) = (Known::new()?, Parts::default());
        let mut missing = Vec::from_iter(add_own_secrets(self.directory, &mut known).err().map(|error| {
            format!("the cluster's secrets could not be read, so only their patterns are removed: {error:#}")
        }));
        self.target.machines.iter().for_each(|machine| known.add_name(&machine.name));
        let task = self.progress.task("collect", "Kubernetes", Amount::Unknown);
        let outcome = match &self.api {
            Ok(api) => objects::collect(api, &mut known, &mut objects).await,
            Err(error) => Err(anyhow!("{error:#}")),
        };
        objects.missing.extend(outcome.err().map(|error| format!("{error:#}")));
        task.finish(Outcome::Done(String::new()));
        let tar = tar::Builder::new(GzEncoder::new(to, Compression::fast()));
        let mut archive = Archive { tar, scrubber: known.scrubber()? };
        missing.extend(archive.add("kubernetes", objects)?);
        let machines = &self.target.machines;
        let task = self.progress.task("collect", "machines", Amount::Steps(machines.len() as u64));
        // A few at a time, and none while others are scrubbed: that would use up their time limits.
        for machines in machines.chunks(MACHINES_AT_ONCE) {
            let collect = |machine| machine::collect(self.target, machine);
            let all: Vec<Parts> =
                stream::iter(machines.iter().map(collect)).buffered(MACHINES_AT_ONCE).collect().await;
            for (Machine { name, .. }, parts) in machines.iter().zip(all) {
                missing.extend(archive.add(&format!("machines/{name}"), parts)?);
                task.advance(1);
            }
        }
        let summary =
            json!({ "slipway": env!("CARGO_PKG_VERSION"), "time": Timestamp::now(), "missing": missing });
        archive.add_file("summary.json", File::Json(summary))?;
        archive.tar.into_inner().and_then(GzEncoder::finish).context("writing the archive")?;
        task.finish(Outcome::Done(String::new()));
        Ok(missing)
    }
}

/// Adds the secrets of the description, its manifests and `secrets.toml`.
fn add_own_secrets(cluster: &Path, known: &mut Known) -> Result<()> {
    let description: Value = machine_config::nesting::from_str(&text::read(&cluster.join(directory::PLAN))?)
        .map_err(|error| anyhow!("{}", error.message()))?;
    known.add_from(&description);
    let manifests = &description["manifests"];
    for path in manifests
        .as_array()
        .map_or(std::slice::from_ref(manifests), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
    {
        let documents = images::objects::documents(&text::read(&cluster.join(path))?).unwrap_or_default();
        documents.iter().filter(|it| it["kind"] == "Secret").for_each(|secret| known.add_secret(secret));
    }
    known.add_from(&serde_json::to_value(directory::read_secrets(cluster)?)?);
    Ok(())
}

struct Archive<W: Write> {
    tar: tar::Builder<GzEncoder<W>>,
    scrubber: Scrubber,
}

impl<W: Write> Archive<W> {
    /// Returns a line for each missing part.
    fn add(&mut self, directory: &str, Parts { files, missing }: Parts) -> Result<Vec<String>> {
        files.into_iter().try_for_each(|(name, file)| self.add_file(&format!("{directory}/{name}"), file))?;
        Ok(missing.iter().map(|why| format!("{directory}: {why}")).collect())
    }

    /// The only way into the archive, so that nothing escapes the scrubber.
    fn add_file(&mut self, path: &str, file: File) -> Result<()> {
        let text = match file {
            File::Text(text) => self.scrubber.text(&text),
            File::Json(mut document) => {
                self.scrubber.document(&mut document);
                format!("{document:#}\n")
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(Timestamp::now().as_second().unsigned_abs());
        self.tar
            .append_data(&mut header, format!("support/{path}"), text.as_bytes())
            .context("writing the archive")
    }
}
