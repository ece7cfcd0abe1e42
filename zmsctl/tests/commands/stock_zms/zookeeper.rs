//! Commands on old `ZooKeeper` releases and on an ensemble.
