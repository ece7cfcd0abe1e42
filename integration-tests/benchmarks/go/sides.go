package main

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kgo"

	"zms"
)

var background = context.Background()

type ours struct {
	job
	client *zms.Client
}

func newOurs(j job) side {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	client, err := zms.Connect(background, j.Registry)
	must(err)
	return &ours{j, client}
}

func (s *ours) send(key, value []byte, requestID string) {
	headers := []zms.Header{{Name: "type", Value: []byte("order")}, {Name: "request-id", Value: []byte(requestID)}}
	_, err := s.client.Send(background, s.Topic, zms.Message{Key: key, Value: value, Headers: headers})
	must(err)
}

func (s *ours) start(key, value []byte, acknowledged *sync.WaitGroup) {
	s.client.SendFunc(background, s.Topic, zms.Message{Key: key, Value: value}, func(_ zms.Receipt, err error) {
		must(err)
		acknowledged.Done()
	})
}

func (s *ours) consume(handle func([]byte)) {
	if s.Work == "go-consume-batches" {
		must(s.client.ConsumeBatches(background, s.Group, 500, func(_ context.Context, batch []*zms.Delivery) error {
			for _, delivery := range batch {
				handle(delivery.Value)
			}
			return nil
		}))
		return
	}
	must(s.client.Consume(background, s.Group, func(_ context.Context, delivery *zms.Delivery) error {
		handle(delivery.Value)
		return nil
	}))
}

// linger returns the peers' linger. A caller that waits for each send has nothing to batch, so it gets none.
func (j job) linger() time.Duration {
	if j.Work == "go-callers-1" {
		return 0
	}
	return 5 * time.Millisecond
}

type confluent struct {
	job
	producer func() *kafka.Producer
}

func newConfluent(j job) side {
	return &confluent{j, sync.OnceValue(func() *kafka.Producer {
		producer, err := kafka.NewProducer(&kafka.ConfigMap{
			"bootstrap.servers": j.Bootstrap, "enable.idempotence": true, "partitioner": "murmur2_random",
			"go.delivery.report.fields": "none", "linger.ms": int(j.linger().Milliseconds()),
		})
		must(err)
		go func() {
			for event := range producer.Events() {
				if report, ok := event.(*kafka.Message); ok {
					must(report.TopicPartition.Error)
					report.Opaque.(*sync.WaitGroup).Done()
				}
			}
		}()
		return producer
	})}
}

func (s *confluent) produce(message *kafka.Message, reports chan kafka.Event) {
	message.TopicPartition = kafka.TopicPartition{Topic: &s.Topic, Partition: kafka.PartitionAny}
	for {
		err := s.producer().Produce(message, reports)
		if err == nil {
			return
		}
		if refusal := new(kafka.Error); !errors.As(err, refusal) || refusal.Code() != kafka.ErrQueueFull {
			must(err)
		}
		time.Sleep(time.Millisecond)
	}
}

func (s *confluent) send(key, value []byte, requestID string) {
	headers := []kafka.Header{{Key: "type", Value: []byte("order")}, {Key: "request-id", Value: []byte(requestID)}}
	reports := make(chan kafka.Event, 1)
	s.produce(&kafka.Message{Key: key, Value: value, Headers: headers}, reports)
	must((<-reports).(*kafka.Message).TopicPartition.Error)
}

func (s *confluent) start(key, value []byte, acknowledged *sync.WaitGroup) {
	s.produce(&kafka.Message{Key: key, Value: value, Opaque: acknowledged}, nil)
}

func (s *confluent) consume(handle func([]byte)) {
	consumer, err := kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers": s.Bootstrap, "group.id": s.Group, "auto.offset.reset": "earliest",
		"partition.assignment.strategy": "cooperative-sticky", "fetch.queue.backoff.ms": 10,
		"check.crcs": true,
	})
	must(err)
	must(consumer.Subscribe(s.Topic, nil))
	for {
		if message, ok := consumer.Poll(1000).(*kafka.Message); ok {
			handle(message.Value)
		}
	}
}

type franz struct {
	job
	producer func() *kgo.Client
}

func newFranz(j job) side {
	return &franz{j, sync.OnceValue(func() *kgo.Client {
		client, err := kgo.NewClient(
			kgo.SeedBrokers(j.Bootstrap), kgo.DefaultProduceTopic(j.Topic), kgo.MaxBufferedRecords(100_000),
			kgo.ProducerLinger(j.linger()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		)
		must(err)
		return client
	})}
}

// send does not use ProduceSync, which ends the linger.
func (s *franz) send(key, value []byte, requestID string) {
	headers := []kgo.RecordHeader{{Key: "type", Value: []byte("order")}, {Key: "request-id", Value: []byte(requestID)}}
	result := make(chan error, 1)
	record := &kgo.Record{Key: key, Value: value, Headers: headers}
	s.producer().Produce(background, record, func(_ *kgo.Record, err error) { result <- err })
	must(<-result)
}

func (s *franz) start(key, value []byte, acknowledged *sync.WaitGroup) {
	s.producer().Produce(background, &kgo.Record{Key: key, Value: value}, func(_ *kgo.Record, err error) {
		must(err)
		acknowledged.Done()
	})
}

func (s *franz) consume(handle func([]byte)) {
	client, err := kgo.NewClient(kgo.SeedBrokers(s.Bootstrap), kgo.ConsumerGroup(s.Group), kgo.ConsumeTopics(s.Topic))
	must(err)
	for {
		fetches := client.PollFetches(background)
		must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { handle(record.Value) })
	}
}
