// Package zms sends and consumes messages on many Kafka and RocketMQ clusters as if they were one.
//
// A service sends to a topic name and consumes with a group name. ZooKeeper maps each name to a cluster, and
// the client follows migrations and failovers without a restart.
//
// The package links the Rust SDK as a static archive, so it needs cgo. A released module contains
// that archive.
package zms
