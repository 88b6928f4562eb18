//! Snapshots of etcd on this computer.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::git;
use jiff::Timestamp;
use node_api::Verb;
use node_api::reply::Etcd;
use node_api::request::EtcdSnapshotRequest;
use progress::{Amount, Outcome, Progress};
use sha2::{Digest, Sha256};

use crate::node::fan_out::{self, Reply};
use crate::node::{ApiRequest, Connection, Machine, Target};

/// The SHA-256 at the end of a snapshot.
const CHECKSUM_BYTES: u64 = 32;
pub const LATEST: &str = "latest";
/// In a cluster's directory, for the snapshots that commands take by themselves.
pub const DIRECTORY: &str = "snapshots";

pub(crate) fn make_directory(cluster: &Path) -> Result<PathBuf> {
    let directory = cluster.join(DIRECTORY);
    // A cluster's directory may be in git, and snapshots have all objects.
    let made = fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join(".gitignore"), "*\n"));
    made.with_context(|| format!("creating {}", directory.display()))?;
    Ok(directory)
}

/// Replaces `path` by a new snapshot, or by the `stored` one. Returns the member that has sent it, and its length.
pub async fn save(
    members: &Target,
    stored: Option<&str>,
    path: &Path,
    progress: &Progress,
) -> Result<(String, u64)> {
    let replies = fan_out::send::<Etcd>(members, &ApiRequest::new(Verb::Etcd)).all().await;
    let (machine, stored) = choose(&replies, stored)?;
    let (mut file, part) = create_part(path)?;
    let writing = || format!("writing {}", part.display());
    let task = progress.task("snapshot", &machine.name, Amount::Unknown);
    let request = ApiRequest::new(Verb::EtcdSnapshot).with_body(&EtcdSnapshotRequest { stored })?;
    let mut received = 0;
    let write = |data: &[u8], all: u64| {
        received += data.len() as u64;
        task.message(&format!("{} of {} MiB", received >> 20, all >> 20));
        file.write_all(data).with_context(writing)
    };
    let mut connection = Connection::open(members, machine).await?;
    connection.download(&request, write).await.with_context(|| format!("asking {}", machine.name))?;
    ensure!(is_complete(&mut file)?, "the snapshot from {} is damaged: try again", machine.name);
    file.sync_all().with_context(writing)?;
    fs::rename(&part, path).with_context(|| format!("writing {}", path.display()))?;
    task.finish(Outcome::Done(path.display().to_string()));
    Ok((machine.name.clone(), received))
}

/// Creates the file that becomes `path`. A missing directory is an error: it may be on a backup disk that is not mounted.
fn create_part(path: &Path) -> Result<(File, PathBuf)> {
    let mut name = path.file_name().context("FILE must name a file")?.to_owned();
    name.push(".part");
    let part = path.with_file_name(name);
    let file = File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(&part);
    let file = file.with_context(|| format!("writing {}", part.display()))?;
    // Only now, because these calls create directories.
    git::ignore_series(path)?;
    git::ignore_series(&part)?;
    Ok((file, part))
}

/// The machine to ask, and the name of the stored snapshot. Followers have less to do than the leader.
fn choose<'a>(replies: &'a [Reply<Etcd>], stored: Option<&str>) -> Result<(&'a Machine, Option<String>)> {
    let answers = || replies.iter().filter_map(|(machine, reply)| Some((machine, reply.as_ref().ok()?)));
    if let Some(wanted) = stored {
        let mut snapshots = answers().flat_map(|(machine, etcd)| {
            etcd.snapshots.iter().map(move |snapshot| (machine, snapshot.name.as_str()))
        });
        let found = match wanted {
            LATEST => snapshots.max_by_key(|(_, name)| *name),
            _ => snapshots.find(|(_, name)| *name == wanted),
        };
        let (machine, name) = found.context("no member that answers has this snapshot")?;
        return Ok((machine, Some(name.to_owned())));
    }
    let voters = answers().filter_map(|(machine, etcd)| Some((machine, etcd.member.as_ref()?)));
    let best =
        voters.filter(|(_, member)| !member.is_learner).min_by_key(|(_, it)| (!it.has_leader, it.is_leader));
    let Some((machine, member)) = best else {
        bail!("no etcd member answers: get the last stored snapshot with --stored")
    };
    if !member.has_leader {
        tracing::warn!("{} has no quorum, so its snapshot may lack the last writes", machine.name);
    }
    Ok((machine, None))
}

/// Checks the checksum at the end of a snapshot.
fn is_complete(file: &mut File) -> Result<bool> {
    let mut check = || -> io::Result<bool> {
        let length = file.seek(SeekFrom::End(0))?;
        let Some(content) = length.checked_sub(CHECKSUM_BYTES).filter(|content| *content > 0) else {
            return Ok(false);
        };
        file.rewind()?;
        let mut digest = Sha256::new();
        io::copy(&mut Read::by_ref(file).take(content), &mut digest)?;
        let mut checksum = Vec::new();
        file.read_to_end(&mut checksum)?;
        file.rewind()?;
        Ok(digest.finalize().as_slice() == checksum)
    };
    check().context("reading the snapshot")
}

/// Opens a snapshot and checks it.
pub fn open(path: &Path) -> Result<File> {
    let mut file = File::open(path).with_context(|| format!("reading {}", path.display()))?;
    ensure!(
        is_complete(&mut file)?,
        "{} is no snapshot of etcd, or it is damaged: its checksum is wrong",
        path.display()
    );
    Ok(file)
}

/// Identifies an undamaged snapshot.
pub fn fingerprint(path: &Path) -> Result<String> {
    let (mut file, mut checksum) = (open(path)?, Vec::new());
    let read =
        file.seek(SeekFrom::End(-CHECKSUM_BYTES.cast_signed())).and_then(|_| file.read_to_end(&mut checksum));
    read.with_context(|| format!("reading {}", path.display()))?;
    Ok(format!("{:x}", Sha256::digest(checksum)))
}

/// The name for a snapshot that must not replace an earlier one.
pub fn name_before(event: &str, time: Timestamp) -> String {
    format!("before-{event}-{}.db", time.strftime("%Y%m%dT%H%M%SZ"))
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use node_api::reply::{EtcdMember, EtcdSnapshot};

    use super::*;

    fn reply(name: &str, is_leader: bool, snapshots: &[&str]) -> Reply<Etcd> {
        let member = EtcdMember {
            id: String::new(),
            version: String::new(),
            has_leader: true,
            is_leader,
            is_learner: false,
            is_named: true,
            members: vec![],
            size_bytes: 0,
            used_bytes: 0,
            quota_bytes: 0,
            alarms: vec![],
        };
        let snapshot = |name: &&str| EtcdSnapshot { name: (*name).to_owned(), bytes: 1 };
        let snapshots = snapshots.iter().map(snapshot).collect();
        (machine(name), Ok(Etcd { member: Some(member), snapshots, copied: None }))
    }

    fn machine(name: &str) -> Machine {
        Machine {
            name: name.to_owned(),
            role: "etcd".to_owned(),
            address: Ok("127.0.0.1:1".parse().unwrap()),
        }
    }

    #[test]
    fn a_snapshot_comes_from_a_follower_or_from_where_it_is_stored() {
        let replies = [
            (machine("etcd0"), Err(anyhow!("off"))),
            reply("etcd1", true, &["2026-01-02", "2026-01-01"]),
            reply("etcd2", false, &["2026-01-03"]),
        ];
        let chosen = |stored| choose(&replies, stored).map(|(machine, name)| (machine.name.as_str(), name));
        assert_eq!(chosen(None).unwrap(), ("etcd2", None));
        assert_eq!(chosen(Some(LATEST)).unwrap(), ("etcd2", Some("2026-01-03".to_owned())));
        assert_eq!(chosen(Some("2026-01-01")).unwrap().0, "etcd1");
        assert!(chosen(Some("2025-01-01")).is_err());
        assert!(choose(&replies[..1], None).unwrap_err().to_string().contains("--stored"));
    }

    #[test]
    fn a_snapshot_does_not_create_the_directory_of_an_unmounted_disk() {
        let directory = tempfile::tempdir().unwrap();
        let error = create_part(&directory.path().join("backup/etcd.db")).unwrap_err();
        assert!(format!("{error:#}").contains("backup/etcd.db.part: No such file"), "{error:#}");
        assert!(!directory.path().join("backup").exists());
    }

    #[test]
    fn nightly_snapshots_in_a_repository_share_their_rules_for_git() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(".git")).unwrap();
        for day in ["09", "10", "11"] {
            create_part(&directory.path().join(format!("etcd-{day}.db"))).unwrap();
        }
        let rules = fs::read_to_string(directory.path().join(".gitignore")).unwrap();
        assert_eq!(rules, "/etcd-[0-9][0-9].db\n/etcd-[0-9][0-9].db.part\n");
    }

    #[test]
    fn a_damaged_snapshot_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("snapshot");
        let mut content = vec![1; 5000];
        content.extend(Sha256::digest(&content));
        fs::write(&path, &content).unwrap();
        assert_eq!(fingerprint(&path).unwrap(), format!("{:x}", Sha256::digest(&content[5000..])));
        content[7] = 0;
        fs::write(&path, &content).unwrap();
        assert!(open(&path).unwrap_err().to_string().contains("checksum"));
        fs::write(&path, "").unwrap();
        assert!(open(&path).is_err());
    }
}
