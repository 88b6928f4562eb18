//! Credentials for people and jobs.

use crate::office::{Office, has};

#[test]
fn the_command_in_the_expiry_warning_of_a_job_ends_the_warning() {
    let office = Office::new();
    office.run("slipway cluster client cron --role upgrader --days 2 --cluster prod --output job");
    let status = || {
        office.write("job/node-api/machines.toml", "cluster = 'single'\nmachine = []");
        office.exits(1, "slipway status --cluster job --node none")
    };
    let command = "slipway cluster client cron --role upgrader --cluster DIR --output NEW";
    has(&status(), &format!("{command}, and copy the files of NEW/node-api to job/node-api"));
    office.run(&format!("mv prod DIR; {command}; cp NEW/node-api/* job/node-api"));
    assert!(!status().contains("expires"));
}
