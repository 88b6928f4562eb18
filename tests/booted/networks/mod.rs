//! Bonds, VLANs and routed networks.

mod links;
mod sites;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [links::trials(), sites::trials()].into_iter().flatten().collect()
}
