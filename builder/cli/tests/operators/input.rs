//! Files, durations and variables that operators write.

use clap::CommandFactory as _;

use crate::office::{Office, SINGLE, has};

#[test]
fn deeply_nested_toml_is_refused_in_each_kind_of_file() {
    let office = Office::new();
    let deep = format!("{}a=1{}\n", format!("{}a={{", "a.".repeat(70)).repeat(70), "}".repeat(70));
    office.write("deep.toml", &deep);
    office.write("settings.toml", &format!("{SINGLE}[config.containerd]\n{deep}"));
    office.write("extended.toml", &format!("{SINGLE}[system]\nextensions = ['deep.toml']"));
    for script in [
        "slipway cluster new settings.toml",
        "slipway cluster new extended.toml",
        "slipway config sign deep.toml --output signed",
        "slipway audit image --accepted deep.toml --offline",
        "cp deep.toml prod/secrets.toml; slipway cluster kubeconfig --cluster prod",
        "cp deep.toml prod/node-api/machines.toml; slipway status --cluster prod",
    ] {
        has(&office.exits(1, script), "nested more than 32 levels");
    }
}

#[test]
fn deeply_nested_yaml_is_refused_also_through_aliases() {
    let office = Office::new();
    office.write("own.toml", &format!("manifests = ['own.yaml']\n{SINGLE}"));
    let nested = |levels, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
    let aliases = (1..60).map(|n| format!("a{n}: &a{n} {}\n", nested(50, &format!("*a{}", n - 1))));
    for text in [format!("a: {}", nested(200, "1")), format!("a0: &a0 1\n{}", String::from_iter(aliases))] {
        office.write("own.yaml", &text);
        has(&office.exits(1, "slipway cluster new own.toml").to_lowercase(), "depth");
    }
}

#[test]
fn durations_may_have_days_but_no_months() {
    let office = Office::new();
    let every = |status, time| {
        office.write("own.toml", &format!("{SINGLE}[etcd]\nsnapshot-every = '{time}'"));
        office.exits(status, "slipway cluster new own.toml --dry-run")
    };
    every(0, "1d");
    has(&every(1, "1 month"), "expected a number with ms, s, m, h, d or w");
    has(&office.exits(1, "slipway logs --since 2d"), "no cluster is selected");
}

#[test]
fn each_option_for_a_cluster_reads_the_variable() {
    fn without(command: &clap::Command) -> Vec<String> {
        let own =
            command.get_arguments().filter(|it| it.get_long() == Some("cluster") && it.get_env().is_none());
        // The variable often names production, of which a lab should not boot a copy unasked.
        let below = command.get_subcommands().filter(|it| it.get_name() != "lab").flat_map(without);
        own.map(|_| command.get_name().to_owned()).chain(below).collect()
    }
    has(
        &Office::new().exits(1, "SLIPWAY_CLUSTER=prod slipway build --arch arm64 --offline"),
        "no machine of prod",
    );
    assert_eq!(without(&slipway::Cli::command()), [""; 0]);
}

#[test]
fn a_cluster_is_named_by_an_argument_an_option_or_the_variable() {
    let office = Office::new();
    for command in [
        "slipway cluster unpack one",
        "slipway cluster unpack --cluster one",
        "SLIPWAY_CLUSTER=one slipway cluster unpack",
        "SLIPWAY_CLUSTER=other slipway cluster unpack one",
    ] {
        has(&office.exits(1, command), "one is no encrypted cluster");
    }
    has(&office.exits(1, "slipway cluster apply one --cluster other"), "remove one");
    has(&office.exits(0, "slipway version"), env!("CARGO_PKG_VERSION"));
}

#[test]
fn a_dry_run_never_reboots_named_machines() {
    let office = Office::new();
    for options in ["w1 --dry-run", "--node w1 --dry-run", "w1 --up-for 5"] {
        has(&office.exits(1, &format!("slipway reboot {options}")), "are for the whole cluster");
    }
}

#[test]
fn health_gives_up_on_a_silent_machine_after_the_timeout() {
    // The node API has a fixed port, so each process takes a loopback address of its own.
    let address = std::net::Ipv4Addr::from(127 << 24 | std::process::id());
    let (office, _silent) = (Office::new(), std::net::TcpListener::bind((address, node_api::PORT)).unwrap());
    office.redirect(address);
    let printed = office.exits(1, "slipway health --cluster prod --timeout 0.2");
    assert_eq!(printed.matches("no answer within 0.2 s").count(), 3, "{printed}");
}

#[test]
fn a_machine_is_named_by_an_argument_or_with_node() {
    let office = Office::new();
    let commands = "reset @,out-of-service @,disk wipe @ sdb,disk adopt @ sdb,debug @ a/b.tar -- sh,config running @,\
                    services list @,etcd status @,etcd defrag @,etcd move-leader @,etcd recover @,capture @ -o a,\
                    dashboard @ --web,pool approve @,pool remove @";
    for command in commands.split(',') {
        for name in ["absent/w1", "--node absent/w1"] {
            let printed = office.exits(1, &format!("slipway {}", command.replace('@', name)));
            has(&printed, "lab absent is not running");
        }
    }
    has(&office.exits(1, "slipway reset w1 --node w2"), "name one machine");
    has(&office.exits(1, "slipway disk wipe w1 sdb --node w2"), "name one machine");
    has(&office.exits(1, "slipway disk wipe --node w1"), "DISK is missing");
    for incomplete in ["reset", "disk wipe w1", "pool remove"] {
        office.exits(2, &format!("slipway {incomplete}"));
    }
}

#[test]
fn options_without_an_effect_on_named_machines_cause_a_warning() {
    let office = Office::new();
    for command in
        ["reboot w1 --parallel 2", "upgrade a.update -n w1 --parallel 2", "audit a -n w1 --offline"]
    {
        has(&office.exits(1, &format!("slipway {command}")), "has no effect");
    }
}

#[test]
fn the_description_names_the_version_of_kubernetes() {
    let office = Office::new();
    let set =
        |value: &str| office.write("prod/cluster.toml", &format!("kubernetes-version = {value}\n{SINGLE}"));
    let (new, apply) =
        ("slipway cluster new prod/cluster.toml --output other", "slipway cluster apply prod --dry-run");
    for value in ["1.37", "'1.37.2'", "'latest'"] {
        set(value);
        has(&office.exits(1, new), "expected a minor version in quotes");
    }
    set("'1.99'");
    for command in
        [new, apply, "slipway build --cluster prod --offline", "slipway fetch --cluster prod --offline"]
    {
        has(&office.exits(1, command), "is 1.99, but this slipway can only build 1.36 and 1.37");
    }
    set("'1.37'");
    has(&office.exits(1, "slipway build --cluster prod --kubernetes 1.36 --offline"), "conflicts with");
    has(&office.run(apply), "1.37, which takes effect with slipway upgrade --all --build");
    has(&office.run(&format!("{new}; slipway cluster apply other --dry-run")), "has no changes");
    office.write("prod/cluster.toml", &SINGLE.replace("[kubernetes]", "[kubernetes]\nversion = '1.37'"));
    has(&office.exits(1, apply), "set `kubernetes-version`");
}
