//! `slipway lab up` with images in `out/` whose inputs have changed. A script takes the place of the kernel.

use std::fs;

use image_format::Digest;

use crate::fixture::{Fixture, checkout, succeeded};

struct Scene(Fixture);

impl Scene {
    /// The role `single` has one file.
    fn new() -> Self {
        let fixture = Fixture::empty();
        let suite = format!(
            "date = 'Thu, 24 Dec 2026 02:13:43 UTC'\nin-release = '{}'\nsigned-by = []",
            Digest::of(b"")
        );
        fixture.write(
            "profiles/slipway.lock",
            &format!("schema = 1\npackage = []\n[suites.trixie]\n{suite}\n[tools]\n[components]"),
        );
        let role = "description = 'd'\nparts = ['etcd', 'control-plane', 'worker']\ncomponents = ['init']\nbudget-mib = 5";
        fixture.write("profiles/roles/single.toml", role);
        for addon in ["local-storage", "metrics-server"] {
            for file in ["addon.toml", "manifest.yaml"].map(|file| format!("profiles/addons/{addon}/{file}"))
            {
                fixture.write(&file, &fs::read_to_string(checkout().join(&file)).unwrap());
            }
        }
        fixture.script("out/kernel/linux-um", "exec sleep 60");
        fixture.script("out/tools/kubectl", "true");
        let scene = Self(fixture);
        scene.set_init("one");
        scene
    }

    fn set_init(&self, text: &str) {
        let component = format!(
            "description = 'd'\nlicense = 'MIT'\n[[files.text]]\npath = '/usr/sbin/init'\ntext = '{text}'"
        );
        self.0.write("profiles/components/init/component.toml", &component);
    }

    fn up(&self, lab: &str) -> String {
        succeeded(self.0.run(&["lab", "up", lab, "--topology=single", "--driver=uml", "--no-wait"]))
    }

    /// Boots and stops a lab, and returns its output.
    fn boot(&self) -> String {
        let text = self.up("a");
        succeeded(self.0.run(&["lab", "down", "a"]));
        text
    }

    fn image(&self) -> String {
        fs::read_to_string(self.0.path("out/single/artifacts.json")).unwrap()
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        for lab in ["a", "b"] {
            self.0.run(&["lab", "down", lab]);
        }
    }
}

#[test]
fn an_image_is_built_again_when_its_sources_or_keys_have_changed() {
    let scene = Scene::new();
    scene.boot();
    let first = scene.image();
    scene.set_init("two");
    scene.boot();
    let second = scene.image();
    assert_ne!(first, second);
    succeeded(scene.0.run(&["keys", "new", "--no-passphrase"]));
    scene.boot();
    assert_ne!(second, scene.image());
}

#[test]
fn an_image_of_another_program_is_built_again() {
    let scene = Scene::new();
    scene.boot();
    let path = scene.0.path("out/.inputs/single-artifacts.json");
    let record = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{}{}", Digest::of(b"another program"), &record[64..])).unwrap();
    assert!(scene.boot().contains("image single"));
}

#[test]
fn unchanged_images_of_a_plain_build_need_no_store_and_changed_ones_are_replaced() {
    let scene = Scene::new();
    succeeded(scene.0.run(&["keys", "new", "--no-passphrase"]));
    succeeded(scene.0.run(&["build", "single"]));
    let built = scene.image();
    fs::remove_dir_all(scene.0.store_path()).unwrap();
    scene.boot();
    assert!(!scene.0.store_path().exists());
    scene.set_init("two");
    scene.boot();
    assert_ne!(scene.image(), built);
}

#[test]
fn an_image_with_other_options_is_kept() {
    let scene = Scene::new();
    // Without keys, this build has the same bytes as that of the lab.
    scene.boot();
    succeeded(scene.0.run(&["build", "single", "--trust-first"]));
    let built = scene.image();
    scene.set_init("two");
    let text = scene.boot();
    assert!(scene.image() == built && text.contains("was built with other options"), "{text}");
}

#[test]
fn an_image_that_was_copied_over_a_built_one_is_kept() {
    let scene = Scene::new();
    scene.boot();
    let copied = format!("{}\n", scene.image());
    fs::write(scene.0.path("out/single/artifacts.json"), &copied).unwrap();
    scene.set_init("two");
    scene.boot();
    assert_eq!(scene.image(), copied);
}

#[test]
fn an_image_of_a_running_lab_is_kept() {
    let scene = Scene::new();
    scene.up("b");
    let built = scene.image();
    scene.set_init("two");
    let text = scene.boot();
    assert!(scene.image() == built && text.contains("a running lab"), "{text}");
}

#[test]
fn an_image_with_cached_components_is_built_again_for_no_cache() {
    let scene = Scene::new();
    succeeded(scene.0.run(&["keys", "new", "--no-passphrase"]));
    succeeded(scene.0.run(&["cache", "fill", "cache", "single", "--store=other"]));
    let builds_init = |option| {
        let text = succeeded(scene.0.run(&[
            "lab",
            "up",
            "a",
            "--topology=single",
            "--driver=uml",
            "--no-wait",
            option,
        ]));
        succeeded(scene.0.run(&["lab", "down", "a"]));
        text.contains("build init")
    };
    assert_eq!(["--cache=cache", "--no-cache"].map(builds_init), [false, true]);
}
