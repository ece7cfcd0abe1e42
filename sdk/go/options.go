//go:build cgo

package zms

import (
	"strconv"
	"strings"
	"time"
)

type config struct {
	file string
	// settings has alternating names and values.
	settings        []string
	shutdownTimeout time.Duration
	tracer          Tracer
}

// Option configures a [Client]. Options override the environment, which overrides the file.
type Option func(*config)

// ConfigFile reads settings from a zms.toml.
func ConfigFile(path string) Option { return func(c *config) { c.file = path } }

// Setting sets any key of zms.toml, with dots after its sections, as in Setting("producer.buffer", "64MiB").
func Setting(name, value string) Option {
	return func(c *config) { c.settings = append(c.settings, name, value) }
}

// Kafka sets the bootstrap servers of one cluster, in place of ZooKeeper. The default is ZMS_KAFKA. Each
// consumer then needs [Topics], and the service cannot follow a migration.
func Kafka(bootstrap string) Option { return Setting("kafka", bootstrap) }

// Instance sets the name that operators and brokers see. The default is the program's name.
func Instance(name string) Option { return Setting("instance", name) }

// ShutdownTimeout limits [Client.Close], and the end of a [Client.Consume]. The default is 10 seconds.
func ShutdownTimeout(timeout time.Duration) Option {
	return func(c *config) { c.shutdownTimeout = timeout }
}

// ConsumeOption configures one consumer, and overrides the file and the environment.
type ConsumeOption func(settings *[]string)

func consumeOption(namesAndValues ...string) ConsumeOption {
	return func(settings *[]string) { *settings = append(*settings, namesAndValues...) }
}

// ConsumeSetting sets any key of the [consumer] section of zms.toml, or consume_from or instance_id.
func ConsumeSetting(name, value string) ConsumeOption { return consumeOption(name, value) }

// Topics names the topics to read. A client without a registry needs them. With a registry, the group's entry
// must have them all.
func Topics(first string, more ...string) ConsumeOption {
	return consumeOption("topics", strings.Join(append([]string{first}, more...), ","))
}

// Workers sets the number of concurrent handler calls. The default is the number of CPUs.
func Workers(count int) ConsumeOption { return consumeOption("workers", strconv.Itoa(count)) }

// ByKey keeps the order of each key only. By default, a partition's messages are handled in order.
func ByKey() ConsumeOption { return consumeOption("ordering", "key") }

// Unordered lets any worker handle any message.
func Unordered() ConsumeOption { return consumeOption("ordering", "unordered") }

// Attempts sets the number of handler calls for a message before the retry policy's last step. The default is
// 5. Without [ThenDeadLetter] or [ThenSkip], that step is to keep retrying.
func Attempts(count int) ConsumeOption { return consumeOption("attempts", strconv.Itoa(count)) }

// UntilPermanent is the retry policy that suits most services. Only a [Permanent] error makes a dead letter.
// Any other, such as a database outage, is retried until it ends, 100 ms to 5 s apart.
func UntilPermanent() ConsumeOption { return consumeOption("until_permanent", "true") }

// Backoff sets the delay after the first failure, which doubles up to limit.
func Backoff(first, limit time.Duration) ConsumeOption {
	return consumeOption("backoff", duration(first), "max_backoff", duration(limit))
}

// HandlerTimeout ends the context of a handler call after this time. If the handler then returns an error,
// the attempt has failed. By default, there is no limit.
func HandlerTimeout(timeout time.Duration) ConsumeOption {
	return consumeOption("timeout", duration(timeout))
}

// ThenDeadLetter sends a message to the group's dead-letter topic after its last attempt.
func ThenDeadLetter() ConsumeOption { return consumeOption("exhausted", "dead-letter") }

// ThenSkip counts a message as done after its last attempt.
func ThenSkip() ConsumeOption { return consumeOption("exhausted", "skip") }

// ViaRetryTopic keeps retries in the topic retry.<group>, where they block nothing and survive a restart. It
// gives up the order per key. It needs [ThenDeadLetter] or [ThenSkip], unless the group's entry names a
// dead-letter topic.
func ViaRetryTopic() ConsumeOption { return consumeOption("retry_topic", "true") }

// Broadcast gives this process every message, instead of its share of the group's.
func Broadcast() ConsumeOption { return consumeOption("broadcast", "true") }

// ReadyWhenCaughtUp keeps [Health.Ready] false until the consumer has [Client.CaughtUp] for the first time.
func ReadyWhenCaughtUp() ConsumeOption { return consumeOption("ready_when_caught_up", "true") }

// BatchWait lets [Client.ConsumeBatches] wait this long for a batch to fill.
func BatchWait(wait time.Duration) ConsumeOption { return consumeOption("batch_wait", duration(wait)) }

// Tags skips the messages that have none of these tags.
func Tags(first string, more ...string) ConsumeOption {
	settings := []string{"tag", first}
	for _, tag := range more {
		settings = append(settings, "tag", tag)
	}
	return consumeOption(settings...)
}

func duration(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) + "ms" }
