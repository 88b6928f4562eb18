//! Times the stages of a long task.

use std::fmt;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Stages(Vec<(String, Duration)>);

impl Stages {
    pub fn run<T>(&mut self, name: &str, stage: impl FnOnce() -> T) -> T {
        println!("== {name}");
        let started = Instant::now();
        let outcome = stage();
        println!("== {name}: {} s", started.elapsed().as_secs());
        self.0.push((name.to_owned(), started.elapsed()));
        outcome
    }

    pub fn total(&self) -> Duration {
        self.0.iter().map(|(_, time)| *time).sum()
    }
}

impl fmt::Display for Stages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, time) in &self.0 {
            writeln!(f, "{:>6} s  {name}", time.as_secs())?;
        }
        let total = self.total();
        write!(f, "{:>6} s  in all: {:.1} min", total.as_secs(), total.as_secs_f64() / 60.0)
    }
}
