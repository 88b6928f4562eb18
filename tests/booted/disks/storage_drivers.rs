//! Extensions, and what storage drivers do with them. The tests share a cluster, and run in order.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::nodes::rebooted;
use e2e::pod_image::Layer;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, rolling_upgrade, shared};
use libtest_mimic::Trial;
use tempfile::TempDir;

const ROLES: [&str; 2] = ["single", "worker"];
const MORE: &str = "[[machine]]\nname = 'w1'\nrole = 'worker'\naddress = '10.77.0.11'
[system]\nextensions = ['storage', 'multipath', 'greeting.toml']";

/// The ways in which democratic-csi and Longhorn reach the host's programs.
const FUNCTIONS: &str = r#"host() { chroot /host /usr/bin/env -i PATH=/usr/sbin:/usr/bin "$@"; }
    beside() { ns=/host/proc/$1/ns; shift; nsenter --mount=$ns/mnt --net=$ns/net --ipc=$ns/ipc "$@"; }
    appears() { timeout 60 bash -c "until [ -e $1 ]; do sleep 0.2; done"; }
    iqn=iqn.2026-12.example"#;

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        let test = move |scene: &(Cluster, TempDir)| test(&scene.0);
        Trial::test(format!("disks::storage_drivers::{name}"), move || {
            shared::run(module_path!(), boot, test)
        })
    };
    vec![
        trial("the_extension_of_the_docs_runs_its_service", own_extension),
        trial("longhorns_commands_attach_and_encrypt_a_disk", longhorn),
        trial("democratic_csis_commands_join_two_paths", democratic_csi),
        trial("nvme_over_tcp_attaches_a_disk_that_the_system_ignores", nvme),
        trial("iscsi_volumes_outlast_a_minute_without_their_target", outage),
        trial("iscsi_volumes_outlast_a_reboot_and_an_upgrade", upgrade),
    ]
}

fn boot() -> Result<(Cluster, TempDir)> {
    let images = tempfile::tempdir()?;
    let description =
        include_str!("../../../profiles/examples/single.toml").replace(" = true", " = false") + MORE;
    let options = ["--driver=uml", "--boot=disk", "--images", &images.path().to_string_lossy()];
    let cluster = Cluster::boot_made(&description, &options, |description, files| {
        let blocks = include_str!("../../../docs/configure/extensions.md").split("```");
        let example: String =
            blocks.filter_map(|block| block.strip_prefix("toml\n# greeting.toml")).collect();
        fs::write(Path::new(description).with_file_name("greeting.toml"), example)?;
        cli::run(["cluster", "new", description, "--output", files])?;
        let options = ["--cluster", files, "--artifact=disk", "--component=kernel-um", "--component=kubectl"];
        let build = || rolling_upgrade::build(images.path(), &ROLES, &options);
        ensure!(build().is_err_and(|error| error.to_string().contains("run slipway lock --cluster")));
        let kept =
            ["kubernetes", "etcd", "containerd", "runc", "go"].into_iter().flat_map(|name| ["--keep", name]);
        cli::run(["lock", "--cluster", files].into_iter().chain(kept))?;
        build().map(drop)
    })?;
    Layer::of(&["e2e-files", "e2e-userland", "e2e-tgt"])?
        .load(&cluster, &[("tgt:1", serde_json::json!({}))])?;
    cluster.apply(include_str!("storage_drivers.yaml"))?;
    cluster.kubectl(&["rollout", "status", "--timeout=4m", "daemonset/target", "daemonset/driver"])?;
    Ok((cluster, images))
}

fn shell(cluster: &Cluster, pod: &str, script: &str) -> Result<String> {
    cluster.kubectl(&["exec", pod, "--", "timeout", "200", "bash", "-exc", &format!("{FUNCTIONS}\n{script}")])
}

fn driver(cluster: &Cluster, script: &str) -> Result<String> {
    shell(cluster, "daemonset/driver", script)
}

fn own_extension(cluster: &Cluster) -> Result<()> {
    ensure!(driver(cluster, "curl --silent http://127.0.0.1:8000/")? == "hello");
    let status = Client::admin(&cluster.files()).reply("w1", &["status"])?;
    ensure!(
        status["alarms"] == serde_json::json!([]) && status["services_good"] == status["services_wanted"],
        "{status}"
    );
    Ok(())
}

fn longhorn(cluster: &Cluster) -> Result<()> {
    let script = r#"iscsiadm() { beside $(pgrep --oldest --exact iscsid) iscsiadm "$@"; }
        iscsiadm --version
        iscsiadm -m discovery -t sendtargets -p 10.77.0.10
        iscsiadm -m node -T $iqn:3 -p 10.77.0.10:3260 --login
        disk=/dev/disk/by-path/ip-10.77.0.10:3260-iscsi-$iqn:3-lun-1
        appears $disk
        iscsiadm -m session -P 3 | grep "Attached scsi disk $(basename $(realpath $disk))"
        grep ID_SERIAL /host/run/udev/data/b$(stat --dereference --format %Hr:%Lr $disk)
        echo key | beside 1 cryptsetup -q luksFormat --type luks2 --pbkdf pbkdf2 --iter-time 1 $disk -d -
        echo key | beside 1 cryptsetup luksOpen $disk secret -d -
        beside 1 vgcreate group /dev/mapper/secret
        beside 1 lvcreate --size 32M --name one group
        beside 1 mkfs.ext4 /dev/group/one
        beside 1 mount --mkdir /dev/group/one /mnt/one
        echo row > /host/mnt/one/file
        beside 1 umount /mnt/one
        grep -q row /dev/group/one
        beside 1 vgchange --activate n group
        beside 1 cryptsetup luksClose secret
        iscsiadm -m node -T $iqn:3 --logout"#;
    driver(cluster, script).map(drop)
}

fn democratic_csi(cluster: &Cluster) -> Result<()> {
    let script = r#"for port in 3260 3261; do
            host iscsiadm -m node -T $iqn:4 -p 10.77.0.10:$port -o new
            host iscsiadm -m node -T $iqn:4 -p 10.77.0.10:$port -l
        done
        appears '/dev/disk/by-id/dm-uuid-mpath-*'
        disk=$(echo /dev/disk/by-id/dm-uuid-mpath-*)
        echo row | dd of=$disk conv=sync,fsync
        host iscsiadm -m node -T $iqn:4 -p 10.77.0.10:3260 -u
        dd if=$disk iflag=direct count=1 | grep -q row
        host udevadm settle
        host multipath -f $(realpath $disk)
        host iscsiadm -m node -T $iqn:4 -u
        host nvme show-hostnqn | grep :w1$"#;
    driver(cluster, script).map(drop)
}

/// With the kernel's own target.
fn nvme(cluster: &Cluster) -> Result<()> {
    let script = r#"beside 1 mount --mkdir -t configfs none /mnt/config
        cd /proc/1/root/mnt/config/nvmet
        truncate --size=64M /host/var/nvme
        mkdir -p ports/1 subsystems/test/namespaces/1
        echo 1 > subsystems/test/attr_allow_any_host
        echo -n /var/nvme > subsystems/test/namespaces/1/device_path
        mkdir -p /var; ln -s /host/var/nvme /var/nvme
        echo 1 > subsystems/test/namespaces/1/enable
        for it in trtype=tcp adrfam=ipv4 traddr=127.0.0.1 trsvcid=4420; do echo ${it#*=} > ports/1/addr_${it%=*}; done
        ln -s $PWD/subsystems/test ports/1/subsystems/test
        host nvme connect --transport tcp --traddr 127.0.0.1 --trsvcid 4420 --nqn test
        appears '/dev/disk/by-id/nvme-uuid.*'
        echo row | dd of=$(echo /dev/disk/by-id/nvme-uuid.*) conv=sync,fsync
        grep -q row /host/var/nvme"#;
    driver(cluster, script)?;
    let wiped = Client::admin(&cluster.files()).text(&["disk", "wipe", "w1", "nvme0n1", "--yes"]);
    ensure!(wiped.as_ref().is_err_and(|error| error.to_string().contains("cannot be cleared")), "{wiped:?}");
    driver(cluster, "host nvme disconnect --nqn test").map(drop)
}

fn outage(cluster: &Cluster) -> Result<()> {
    cluster.pod_ready("writer-0", TIMEOUT)?;
    let started = Instant::now();
    shell(cluster, "daemonset/target", "pkill -KILL --exact tgtd")?;
    let disks = Client::admin(&cluster.files()).text(&["disks", "--node=w1"])?;
    ensure!(disks.contains("STATE and DATA"), "the disks agent hangs: {disks}");
    shell(
        cluster,
        "writer-0",
        "for file in /files/one /dev/raw; do echo row | dd of=$file conv=fsync; done",
    )?;
    ensure!(started.elapsed().as_secs() >= 60, "a write has ended without the target");
    Ok(())
}

fn upgrade(cluster: &Cluster) -> Result<()> {
    let name = || driver(cluster, "cat /etc/iscsi/initiatorname.iscsi");
    let (first_name, before) = (name()?, cluster.node_ready("w1", TIMEOUT)?);
    let is_intact = || {
        wait::until("the data is back", TIMEOUT, || {
            ensure!(
                shell(cluster, "writer-0", "head -qc 4 /files/one /dev/raw")? == "row\nrow\n"
                    && name()? == first_name
            );
            Ok(())
        })
    };
    Client::admin(&cluster.files()).reply("w1", &["reboot"])?;
    let before = rebooted(cluster, &before)?;
    is_intact()?;

    let (out, extension) = (tempfile::tempdir()?, cluster.files().join("greeting.toml"));
    let upgrade = |options: &[&str]| {
        cli::run(rolling_upgrade::upgrade(cluster, &rolling_upgrade::build(out.path(), &ROLES, options)?))
    };
    let plain = upgrade(&[]);
    ensure!(plain.as_ref().is_err_and(|error| error.to_string().contains("greeting")), "{plain:?}");
    fs::write(&extension, fs::read_to_string(&extension)?.replace("hello", "again"))?;
    upgrade(&["--cluster", &cluster.files().to_string_lossy()])?;
    rebooted(cluster, &before)?;
    is_intact()
}
