// The franz-go clients of the outage benchmark. bench/src/outage/clients.rs describes the arguments
// and the output.
package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"klamm/interop/clients/records"
)

const partitions = 6

var tuned = []kgo.Opt{
	kgo.ProduceRequestTimeout(3 * time.Second),
	kgo.RequestTimeoutOverhead(2 * time.Second),
	kgo.DialTimeout(2 * time.Second),
	kgo.FetchMaxWait(500 * time.Millisecond),
	kgo.MetadataMinAge(250 * time.Millisecond),
}

func main() {
	for _, argument := range os.Args[2:] {
		words := strings.Split(argument, ",")
		id, role, settings, topic := words[0], words[1], words[2], words[3]
		options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)}
		if settings == "tuned" {
			options = append(options, tuned...)
		}
		if role == "producer" {
			go produce(id, topic, options)
		} else {
			go consume(id, topic, options)
		}
	}
	// The input closes when the parent process exits.
	_, err := io.Copy(io.Discard, os.Stdin)
	records.Check(err)
}

func produce(id, topic string, options []kgo.Opt) {
	producer, err := kgo.NewClient(append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	records.Check(err)
	period, err := time.ParseDuration(cmp.Or(os.Getenv("OUTAGE_PERIOD_MS"), "250") + "ms")
	records.Check(err)
	for ; ; time.Sleep(time.Until(time.Now().Truncate(period).Add(period))) {
		sent := time.Now().UnixMilli()
		onDelivery := func(record *kgo.Record, err error) {
			event := "acknowledged"
			if err != nil {
				event = "failed"
			}
			report(event, id, record.Partition, sent, record.Offset)
		}
		value := fmt.Appendf(nil, "%s %d", id, sent)
		for partition := range int32(partitions) {
			report("sent", id, partition, sent, -1)
			record := &kgo.Record{Topic: topic, Partition: partition, Value: value}
			producer.Produce(context.Background(), record, onDelivery)
		}
	}
}

func consume(id, topic string, options []kgo.Opt) {
	// The other libraries start at the end by default.
	atEnd := kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())
	options = append(options, kgo.ConsumerGroup("group-"+id), kgo.ConsumeTopics(topic), atEnd)
	consumer, err := kgo.NewClient(options...)
	records.Check(err)
	for {
		fetches := consumer.PollFetches(context.Background())
		records.Warn(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			sent, err := strconv.ParseInt(strings.Fields(string(record.Value))[1], 10, 64)
			records.Check(err)
			report("read", id, record.Partition, sent, record.Offset)
		})
	}
}

func report(event, id string, partition int32, sent, offset int64) {
	fmt.Println(event, id, partition, sent, time.Now().UnixMilli(), offset)
}
