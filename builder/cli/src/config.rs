//! `slipway config`: signs, verifies and shows machine configs, and writes them to disks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use cluster::git;
use cluster::private_file::{self, Readers};
use cluster::{config_disk, keys};
use image_format::user_data::{CONFIG_DRIVE, NO_CLOUD};
use jiff::Timestamp;
use machine_config::admission::MachineContext;
use machine_config::mac::Mac;
use machine_config::{MachineConfig, MachineName, RoleName, admit, redact};
use trust::envelope::{self, PublicKey, Verified};

use crate::{Context, node, user_data};

/// Longest envelope that a machine reads.
const ENVELOPE_MAX: u64 = node_api::limits::CONFIG_BYTES_MAX as u64;

/// Sign, verify and show machine configs
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Sign a machine config that you have written or edited
    Sign(Sign),
    /// Check whether a new machine would accept a signed config
    Verify(Verify),
    /// Show a signed config without its secrets
    Show(Show),
    /// Write a config disk for a new machine
    Disk(Disk),
    /// Write cloud user data for machines or pools. It contains no CA keys
    UserData(user_data::Args),
    /// Show the configs that machines use, without their secrets
    Running(node::RunningArgs),
}

#[derive(Debug, clap::Args)]
struct Sign {
    /// The payload in TOML, for example an edited copy of what `slipway config show --payload` prints
    payload: PathBuf,
    /// Signed config to write
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// Signing key. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Sign the payload even if it is not a valid config
    #[arg(long)]
    unchecked: bool,
}

#[derive(Debug, clap::Args)]
struct Verify {
    /// Signed config
    config: PathBuf,
    #[command(flatten)]
    trusted: Trusted,
    /// Role of the machine's image. Default: the config's
    #[arg(long)]
    role: Option<RoleName>,
    /// MAC address of the machine. Can be repeated. Default: the config's
    #[arg(long)]
    mac: Vec<Mac>,
}

#[derive(Debug, clap::Args)]
struct Show {
    /// Signed config
    config: PathBuf,
    #[command(flatten)]
    trusted: Trusted,
    /// Print the signed payload, including its secrets
    #[arg(long)]
    payload: bool,
}

#[derive(Debug, clap::Args)]
struct Disk {
    /// Name of the machine
    machine: MachineName,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    /// Disk image to write. Default: MACHINE-config.img, or MACHINE-config.iso
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// File system and label of the config disk
    #[arg(long, value_enum, default_value_t)]
    format: DiskFormat,
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum DiskFormat {
    /// ext4 with the label slipway-config
    #[default]
    Slipway,
    /// FAT with the label cidata, as for cloud-init
    Nocloud,
    /// FAT with the label config-2, like an OpenStack config drive
    ConfigDrive,
    /// ISO 9660 with the label cidata, for the CD drives of VMware, Hyper-V and management controllers
    Iso,
}

#[derive(Debug, clap::Args)]
struct Trusted {
    /// Trusted public key. Can be repeated. Default: ~/.config/slipway/keys/config.pub
    #[arg(long = "key", value_name = "FILE")]
    keys: Vec<PathBuf>,
}

impl Trusted {
    fn load(&self) -> Result<Vec<PublicKey>> {
        if self.keys.is_empty() {
            return Ok(vec![keys::load_public_key(&keys::public_path(&keys::default_directory()?))?]);
        }
        self.keys.iter().map(|path| keys::load_public_key(path)).collect()
    }
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    match args.verb {
        Verb::Sign(args) => sign(&args),
        Verb::Verify(args) => verify(&args, context),
        Verb::Show(args) => show(&args, context),
        Verb::Disk(args) => disk(&args),
        Verb::UserData(args) => user_data::run(&args, context),
        Verb::Running(args) => node::running(&args, context),
    }
}

fn sign(args: &Sign) -> Result<()> {
    let payload = fs::read(&args.payload).with_context(|| format!("reading {}", args.payload.display()))?;
    let comment = if args.unchecked {
        "unchecked".to_owned()
    } else {
        let header = parse(&payload, &args.payload)?.header;
        format!("cluster {} machine {} serial {}", header.cluster, header.machine, header.serial)
    };
    let sealed = keys::load_signing_key(args.key.as_deref())?.seal(&payload, &comment)?;
    git::ignore_file(&args.output)?;
    private_file::write(&args.output, &sealed, Readers::Owner)?;
    eprintln!("signed: {} (check it with: slipway config verify)", args.output.display());
    Ok(())
}

fn verify(args: &Verify, context: &Context) -> Result<()> {
    let verified = open(&args.config, &args.trusted)?;
    let config = parse(verified.payload(), &args.config)?;
    let header = &config.header;
    let machine = MachineContext {
        role: args.role.clone().unwrap_or_else(|| header.role.clone()),
        macs: match args.mac.as_slice() {
            [] => header.mac.iter().cloned().collect(),
            given => given.iter().map(Mac::to_string).collect(),
        },
        bound_to: None,
        now: Timestamp::now(),
        clock_is_synchronised: true,
    };
    if let Err(refusal) = admit(&config, &machine) {
        bail!("{}: refused: {refusal}", args.config.display());
    }
    let (cluster, name, role, serial) = (&header.cluster, &header.machine, &header.role, header.serial);
    let (expires, signer) = (header.expires, verified.signer());
    if context.json {
        println!(
            "{}",
            serde_json::json!({ "cluster": cluster, "machine": name, "role": role, "serial": serial,
                "expires": expires.to_string(), "signer": signer.to_string() })
        );
    } else {
        println!(
            "good: {name} of cluster {cluster}, role {role}, serial {serial}, can be installed until {expires}, signed by {signer}"
        );
    }
    Ok(())
}

fn show(args: &Show, context: &Context) -> Result<()> {
    let verified = open(&args.config, &args.trusted)?;
    if args.payload {
        print!("{}", String::from_utf8_lossy(verified.payload()));
        return Ok(());
    }
    let config = parse(verified.payload(), &args.config)?;
    let mut value = toml::Table::try_from(&config).context("encoding the config")?;
    redact::redact(&mut value);
    if context.json {
        println!("{}", serde_json::to_string_pretty(&value).context("encoding the config")?);
    } else {
        println!("# signed by {}; secrets left out", verified.signer());
        print!("{value}");
    }
    Ok(())
}

fn disk(args: &Disk) -> Result<()> {
    let is_stale = git::is_stale(&args.cluster);
    anyhow::ensure!(
        !is_stale,
        "git has brought other configs: run slipway cluster unpack {}",
        args.cluster.display()
    );
    let directory = args.cluster.join("machines");
    let path = directory.join(format!("{}.slipway", args.machine));
    let envelope = fs::read(&path).with_context(|| {
        format!("reading {} (the directory has one file per machine of the cluster)", path.display())
    })?;
    cluster::usage::note_export(&args.cluster);
    let (extension, usage) = match args.format {
        DiskFormat::Iso => ("iso", "as a CD"),
        _ => ("img", "as a disk, or write it to a USB stick with dd"),
    };
    let output = args.output.clone().unwrap_or_else(|| format!("{}-config.{extension}", args.machine).into());
    git::ignore_file(&output)?;
    // The config has secrets: this creates the file with the right permissions.
    private_file::write(&output, b"", Readers::Owner)?;
    let write = |image: std::io::Result<Vec<u8>>| {
        let image = image.with_context(|| format!("making the volume for {}", output.display()))?;
        private_file::write(&output, &image, Readers::Owner)
    };
    let machine = args.machine.as_str();
    match args.format {
        DiskFormat::Slipway => config_disk::write(&output, &envelope)?,
        DiskFormat::Nocloud => write(config_disk::with_user_data(NO_CLOUD, machine, &envelope))?,
        DiskFormat::ConfigDrive => write(config_disk::with_user_data(CONFIG_DRIVE, machine, &envelope))?,
        DiskFormat::Iso => write(config_disk::iso(machine, &envelope))?,
    }
    eprintln!(
        "written: {} (attach it to {} {usage}; it is needed only until the machine has started)",
        output.display(),
        args.machine
    );
    Ok(())
}

fn open(path: &Path, trusted: &Trusted) -> Result<Verified> {
    let size = fs::metadata(path).with_context(|| format!("reading {}", path.display()))?.len();
    if size > ENVELOPE_MAX {
        bail!("{}: {size} bytes: a machine reads at most {ENVELOPE_MAX}", path.display());
    }
    let bytes = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    envelope::verify(&bytes, &trusted.load()?).with_context(|| format!("{}: refused", path.display()))
}

fn parse(payload: &[u8], path: &Path) -> Result<MachineConfig> {
    let text =
        std::str::from_utf8(payload).with_context(|| format!("{}: refused: not UTF-8", path.display()))?;
    let refused = || format!("{}: refused", path.display());
    machine_config::nesting::check(text).with_context(refused)?;
    MachineConfig::parse(text).with_context(refused)
}

#[cfg(test)]
mod tests {
    use cluster::{Secrets, issue};

    use super::*;

    fn demo() -> (Secrets, Vec<MachineConfig>) {
        cluster(cluster::examples::DEMO)
    }

    fn cluster(description: &str) -> (Secrets, Vec<MachineConfig>) {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let plan = cluster::examples::plan(description).unwrap();
        let secrets = Secrets::generate(&plan, now).unwrap();
        let configs = issue::configs(&plan, &secrets, 1, now).unwrap();
        (secrets, configs)
    }

    fn config_of(role: &str) -> (Secrets, String) {
        let (secrets, configs) = match role {
            "stacked" => cluster(cluster::examples::STACKED),
            "single" => cluster(cluster::examples::SINGLE),
            _ => demo(),
        };
        let config = configs.iter().find(|config| config.header.role.as_str() == role).unwrap();
        (secrets, toml::to_string(config).unwrap())
    }

    /// All secrets of a cluster by name.
    fn secrets_of(secrets: &Secrets) -> Vec<(String, &str)> {
        let mut list = vec![
            ("kubernetes CA key".to_owned(), secrets.kubernetes_ca.key.as_pem()),
            ("front-proxy CA key".to_owned(), secrets.front_proxy_ca.key.as_pem()),
            ("etcd CA key".to_owned(), secrets.etcd_ca.key.as_pem()),
            ("etcd-client CA key".to_owned(), secrets.etcd_client_ca.key.as_pem()),
            ("node-API CA key".to_owned(), secrets.node_api_ca.key.as_pem()),
            ("service account key".to_owned(), secrets.service_account_key.as_pem()),
            ("encryption key".to_owned(), secrets.encryption_key.all()[0].secret.expose()),
        ];
        let tokens = secrets.node_tokens.iter();
        list.extend(tokens.map(|(name, token)| (format!("token of {name}"), token.secret.expose())));
        list
    }

    /// The names of the secrets in a role's config.
    fn held_by(role: &str) -> Vec<String> {
        let (secrets, text) = config_of(role);
        // PEM and TOML break lines differently.
        let flat = |text: &str| text.replace("\\n", "").split_whitespace().collect::<String>();
        let text = flat(&text);
        let held = secrets_of(&secrets).into_iter().filter(|(_, secret)| text.contains(&flat(secret)));
        held.map(|(name, _)| name).collect()
    }

    fn private_keys(role: &str) -> usize {
        config_of(role).1.matches("BEGIN PRIVATE KEY").count()
    }

    #[test]
    fn each_role_gets_only_the_secrets_that_it_needs() {
        assert!(held_by("lb").is_empty());
        assert_eq!(held_by("worker"), ["token of w1"]);
        assert_eq!(held_by("etcd"), ["etcd CA key"]);
        assert_eq!(
            held_by("control-plane"),
            [
                "kubernetes CA key",
                "front-proxy CA key",
                "etcd-client CA key",
                "service account key",
                "encryption key",
                "token of cp1",
                "token of w1"
            ]
        );
        // That of their own node API.
        assert_eq!((private_keys("lb"), private_keys("worker")), (1, 1));
    }

    #[test]
    fn a_machine_with_several_parts_gets_the_secrets_of_each() {
        let of_control_plane_and_etcd = [
            "kubernetes CA key",
            "front-proxy CA key",
            "etcd CA key",
            "etcd-client CA key",
            "service account key",
            "encryption key",
        ];
        let tokens = ["token of cp1", "token of cp2", "token of cp3", "token of w1"];
        assert_eq!(held_by("stacked"), [&of_control_plane_and_etcd[..], &tokens].concat());
        assert_eq!(held_by("single"), [&of_control_plane_and_etcd[..], &["token of s1"]].concat());
    }

    #[test]
    fn the_node_api_certificate_of_a_machine_outlives_its_config() {
        let (secrets, configs) = demo();
        let ca = trust::pki::CertInfo::from_pem(secrets.node_api_ca.certificate.as_pem()).unwrap();
        for config in configs {
            let info = trust::pki::CertInfo::from_pem(config.api.pair().0).unwrap();
            assert_eq!(info.dns_names, [config.header.machine.as_str()]);
            assert_eq!(info.addresses, [config.network.address.first]);
            assert!(info.for_servers && !info.for_clients && !info.is_authority);
            assert!(info.organizations.is_empty(), "a server has no role");
            assert!(info.not_after > config.header.expires);
            assert_eq!(info.not_after, ca.not_after);
        }
    }

    #[test]
    fn machines_can_parse_the_configs_of_a_new_cluster() {
        for config in demo().1 {
            let text = toml::to_string(&config).unwrap();
            assert_eq!(MachineConfig::parse(&text).unwrap(), config);
        }
    }

    #[test]
    fn the_config_disk_of_a_machine_is_private() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("machines")).unwrap();
        fs::write(path("machines/w1.slipway"), "envelope").unwrap();
        let write = |machine: &str| {
            disk(&Disk {
                format: DiskFormat::Slipway,
                machine: machine.parse().unwrap(),
                cluster: directory.path().to_owned(),
                output: Some(path("w1.img")),
            })
        };
        // An older file may be readable by others.
        fs::write(path("w1.img"), "old").unwrap();
        write("w1").unwrap();
        assert_eq!(fs::metadata(path("w1.img")).unwrap().permissions().mode() & 0o777, 0o600);
        let image = ext4_view::Ext4::load(Box::new(fs::read(path("w1.img")).unwrap())).unwrap();
        assert_eq!(image.read("/machine.slipway").unwrap(), b"envelope");
        assert!(write("w2").unwrap_err().to_string().contains("machines/w2.slipway"));
    }

    #[test]
    fn a_redacted_config_has_no_secrets() {
        let (secrets, text) = config_of("control-plane");
        let shown = redact::redacted(&text).unwrap();
        assert!(!shown.contains("PRIVATE KEY"));
        for (name, secret) in secrets_of(&secrets) {
            assert!(!shown.contains(secret), "{name}");
        }
    }

    /// Adds settings with the secret `s3cret` to the description of a cluster. Only machines of `roles` may get it.
    fn check_secret(settings: &str, roles: &[&str]) {
        let text = format!("{}\n{settings}", cluster::examples::DEMO);
        let now = Timestamp::now();
        let plan = cluster::examples::plan(&text).unwrap();
        let secrets = Secrets::generate(&plan, now).unwrap();
        for config in issue::configs(&plan, &secrets, 1, now).unwrap() {
            let text = toml::to_string(&config).unwrap();
            assert_eq!(MachineConfig::parse(&text).unwrap(), config);
            let role = config.header.role.as_str();
            assert_eq!(text.contains("s3cret"), roles.contains(&role), "{role}");
            assert!(!redact::redacted(&text).unwrap().contains("s3cret"));
        }
    }

    #[test]
    fn registry_credentials_are_only_in_the_configs_of_nodes_and_never_shown() {
        let credentials = "credentials = { username = \"u\", password = \"s3cret\" }";
        check_secret(
            &format!("[[registry]]\nhost = \"hub.example\"\n{credentials}"),
            &["worker", "control-plane"],
        );
    }

    #[test]
    fn the_key_of_the_snapshot_store_is_only_in_the_configs_of_etcd_members_and_never_shown() {
        let store = "{ url = \"https://s3.example/b\", access-key = \"a\", secret-key = \"s3cret\" }";
        check_secret(&format!("[etcd]\nsnapshot-store = {store}"), &["etcd"]);
    }

    #[test]
    fn unknown_fields_and_newer_schemas_are_refused() {
        let (_, text) = config_of("lb");
        let unknown = text.replacen("[header]", "[header]\ncolour = \"red\"", 1);
        assert!(MachineConfig::parse(&unknown).unwrap_err().to_string().contains("unknown field `colour`"));
        let newer = text.replacen("schema = 1", "schema = 9\nsomething-new = true", 1);
        assert!(MachineConfig::parse(&newer).unwrap_err().to_string().contains("schema 9 is too new"));
    }
}
