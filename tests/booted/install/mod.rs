//! Installations of `slipway` itself.

mod other_host;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    other_host::trials()
}
