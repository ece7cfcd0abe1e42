//! Go and Python services on real servers: `./dev test bindings`. It builds the files of a release and a
//! root file system first. For the recipes, it passes the archive in `CGO_LDFLAGS`, and an interpreter with
//! the installed package in `ZMS_PYTHON`.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod host;
mod manual;
mod mixed_group;
mod programs;
mod recipes;
mod release;
