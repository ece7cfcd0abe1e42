module benchmarks

go 1.27

require (
	// beside_test.go needs another version of librdkafka than the SDK has.
	github.com/confluentinc/confluent-kafka-go/v2 v2.14.1
	github.com/twmb/franz-go v1.22.6
	zms v0.0.0
)

require (
	github.com/klauspost/compress v1.21.1 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
	github.com/twmb/franz-go/pkg/kmsg v1.15.3 // indirect
)

replace zms => ../../../sdk/go
