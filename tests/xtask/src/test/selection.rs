//! The selected tests of one suite: builds their images and runs them.

use anyhow::Result;

use super::programs::Group;
use super::results::Results;
use super::suites::{CHECK, DEFAULT, Suite, Suites};
use super::{Args, events, pool, tasks};
use crate::images::{Driver, build_images};
use crate::release;
use crate::run::{loud, slipway, target_dir};
use crate::stages::Stages;

#[derive(Debug)]
pub struct Selection<'a> {
    pub name: &'a str,
    pub suite: &'a Suite,
    parallel: Vec<(&'a Group, &'a str)>,
    in_order: Vec<(&'a Group, Vec<&'a str>)>,
    tasks: Vec<&'a tasks::Task>,
}

impl<'a> Selection<'a> {
    pub fn new(args: &Args, name: &'a str, suites: &'a Suites, groups: &'a [Group]) -> Result<Self> {
        let (mut parallel, mut in_order) = (Vec::new(), Vec::new());
        let place = |test, driver| {
            suites.place(test).filter(|place| place.suite == name && args.selects(test, driver))
        };
        // Emulated machines take longest, so they begin.
        for group in groups.iter().rev() {
            let mut tests = Vec::new();
            for test in &group.tests {
                match place(test, Some(group.driver)) {
                    Some(place) if place.is_parallel => parallel.push((group, test.as_str())),
                    Some(_) => tests.push(test.as_str()),
                    None => {}
                }
            }
            in_order.extend((!tests.is_empty()).then_some((group, tests)));
        }
        let tasks = tasks::ALL.iter().filter(|(task, _)| place(task, None).is_some()).collect();
        Ok(Self { name, suite: suites.get(name)?, parallel, in_order, tasks })
    }

    pub fn tests(&self) -> Vec<&str> {
        let parallel = self.parallel.iter().map(|(_, test)| *test);
        let in_order = self.in_order.iter().flat_map(|(_, tests)| tests.iter().copied());
        parallel.chain(in_order).chain(self.tasks.iter().map(|(name, _)| *name)).collect()
    }

    fn build(&self) -> Result<()> {
        let Suite { roles, media, release, .. } = self.suite;
        if ![CHECK, DEFAULT].contains(&self.name) {
            // These tests build components of their own.
            loud(&mut slipway(&["fetch"])?)?;
        }
        if !roles.is_empty() {
            build_images(
                &[Driver::Uml, Driver::Qemu],
                &roles.iter().map(String::as_str).collect::<Vec<_>>(),
            )?;
        }
        if !media.is_empty() {
            loud(slipway(&["build", "--artifact=disk", "--artifact=iso", "--artifact=pxe"])?.args(media))?;
        }
        if *release { release::make_for_tests() } else { Ok(()) }
    }

    pub fn run(&self, stages: &mut Stages, results: &mut Results) -> Result<()> {
        let name = self.name;
        stages.run(&format!("{name}: images"), || self.build())?;
        if !self.parallel.is_empty() {
            *results += stages.run(&format!("{name}: parallel tests"), || {
                pool::run(&self.parallel, |(group, test), worker| {
                    // Tests choose the names of their labs, so each worker has its own.
                    let labs = target_dir().join(format!("labs/{worker}"));
                    events::run(group.command_for(&[test]).env("XDG_STATE_HOME", labs), &[test])
                })
            })?;
        }
        if !self.in_order.is_empty() || !self.tasks.is_empty() {
            stages.run(&format!("{name}: tests in order"), || {
                for (group, tests) in &self.in_order {
                    *results += events::run(&mut group.command_for(tests), tests)?;
                }
                self.tasks.iter().for_each(|task| *results += tasks::run(task));
                anyhow::Ok(())
            })?;
        }
        Ok(())
    }
}
