//! Batches that the client cannot decode.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use super::*;

/// Appends a batch of one invalid record with a wrong checksum to partition 0 of `orders`. The mock checks neither.
pub(super) fn append_garbage(cluster: &MockCluster, codec: u8) {
    let sized = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat();
    let one = &1_i32.to_be_bytes()[..];
    // Leader epoch, format 2, checksum, attributes, offset delta and timestamps, no producer id, record count.
    let batch =
        [&[0; 4][..], &[2], &[0; 4], &[0, codec], &[0; 20], &[0xff; 14], one, b"not a record"].concat();
    let batch = [&[0; 8][..], &sized(&batch)].concat();
    // Produce v3: correlation id, no client id or transaction, acks, timeout, one topic with one partition.
    let request = [
        &[0, 0, 0, 3][..],
        one,
        &[0xff; 4],
        &[0, 1],
        one,
        one,
        b"\0\x06orders",
        one,
        &[0; 4],
        &sized(&batch),
    ]
    .concat();
    let mut broker = TcpStream::connect(cluster.bootstrap()).unwrap();
    broker.write_all(&sized(&request)).unwrap();
    broker.read_exact(&mut [0; 4]).unwrap();
}

#[test]
fn a_partition_stops_at_the_batch_and_keeps_reporting_it_until_a_seek() {
    for (codec, check_crcs, cause) in
        [(5, "false", "(codec 0x5)"), (4, "false", "(codec 0x4)"), (0, "true", "CRC32C")]
    {
        let cluster = filled(1, 3);
        append_garbage(&cluster, codec);
        fill(&cluster, 0, 4..6);
        let properties = [("check.crcs", check_crcs), ("fetch.error.backoff.ms", "10")];
        let mut member = Member::join_with(&cluster, Listener::passive(), &properties);

        member.poll_until(cause, |member| member.errors.len() >= 3);
        assert_eq!(member.texts(), ["0", "1", "2"], "{cause}");
        for error in &member.errors {
            assert_eq!(error.kind, FailureKind::Undecodable, "{error}");
            assert!(error.reason.contains("topic orders, partition 0 at offset 3"), "{error}");
            assert!(error.reason.contains(cause), "{error}");
        }

        member.client.seek(0, Start::At(4), TIMEOUT).unwrap();
        member.receive(5);
        assert_eq!(member.texts(), ["0", "1", "2", "4", "5"]);
    }
}
