"""testing/rust_api.py rejects changes that break programs, and accepts the others."""

import json
import os
import subprocess

import pytest
from rust_api import Api, problems

RELEASE = """
#[derive(Clone)] pub enum Role { Read, Write { prefix: String } }
#[non_exhaustive] pub enum Open { First }
pub struct Config { pub port: u16 }
pub struct Node { id: u8 }
impl Node { pub fn start(config: &Config) -> Option<Node> { None } }
pub trait Machine { fn apply(&self); }
"""
CONFIG = "pub struct Config { pub port: u16 }"


def facts(source, directory, released):
    command = [
        "rustdoc",
        "-",
        "--crate-name=x",
        "--edition=2024",
        "-Zunstable-options",
        "--output-format=json",
    ]
    env = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
    subprocess.run([*command, "-o", directory], input=source, text=True, env=env, check=True)
    return Api([json.loads((directory / "x.json").read_text())], released).facts


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return facts(RELEASE, tmp_path_factory.mktemp("released"), {})


@pytest.mark.full
def test_an_added_variant_is_rejected(released, tmp_path):
    (found,) = problems(released, facts(RELEASE.replace("Read,", "Read, Admin,"), tmp_path, released))
    assert "x::Role has exactly" in found


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("String", "String, all: bool", "x::Role::Write has exactly"),
        ("u16", "u16, pub tls: bool", "x::Config has exactly"),
        ("u16", "u16, tls: bool", "x::Config has exactly"),
        ("u16", "u32", "x::Config::port holds"),
        (CONFIG, f"#[non_exhaustive] {CONFIG}", "x::Config has exactly"),
        ("#[derive(Clone)]", "", "x::Role implements Clone"),
        ("id: u8", "id: *const u8", "x::Node implements Send, Sync"),
        ("pub fn", "fn", "x::Node::start is"),
        ("pub fn", "pub async fn", "x::Node::start is"),
        ("&Config", "&mut Config", "x::Node::start is"),
        ("(&self);", "(&self); fn save(&self);", "x::Machine requires"),
        (CONFIG, CONFIG + " pub enum New { A }", "without #[non_exhaustive]: x::New"),
        ("First", "First, Second", None),
        ("id: u8", "id: u8, more: u8", None),
        ("config:", "settings:", None),
        ("(&self);", "(&self); fn save(&self) {}", None),
        (CONFIG, f"mod moved {{ {CONFIG} }} pub use moved::*;", None),
        (CONFIG, "pub struct New { pub port: u16 } pub type Config = New;", None),
    ],
)
def test_a_change(released, tmp_path, old, new, problem):
    assert old in RELEASE
    found = "\n".join(problems(released, facts(RELEASE.replace(old, new), tmp_path, released)))
    assert problem in found if problem else not found, found
