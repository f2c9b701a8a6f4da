// This program writes or reads the compacted topic "table" at $BROKER; see handOver. It does not
// print the key "churn", whose old values compaction removes.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const topic = "table"

func main() {
	ctx := context.Background()
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Getenv("BROKER")), kgo.DefaultProduceTopic(topic),
		kgo.DialTLSConfig(credentials()))
	must(err)
	if os.Args[1] == "read" {
		read(ctx, client)
		return
	}
	if os.Args[2] == "0" {
		create(ctx, client)
	}
	var records []*kgo.Record
	for i := range 600 {
		key, value := fmt.Appendf(nil, "%s/%04d", os.Args[2], i), bytes.Repeat([]byte{byte(i), 0}, 1+i*i%900)
		records = append(records, kgo.KeySliceRecord(key, value), kgo.KeySliceRecord([]byte("churn"), value))
	}
	must(client.ProduceSync(ctx, records...).FirstErr())
	for _, r := range records {
		show(r)
	}
}

// credentials returns the certificate in $BTRLOG_CREDENTIALS, or nil for plain text.
func credentials() *tls.Config {
	dir := os.Getenv("BTRLOG_CREDENTIALS")
	if dir == "" {
		return nil
	}
	own, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
	must(err)
	authority, err := os.ReadFile(dir + "/ca.crt")
	must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: roots}
}

func create(ctx context.Context, client *kgo.Client) {
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic, t.NumPartitions, t.ReplicationFactor = topic, 1, -1
	t.Configs = []kmsg.CreateTopicsRequestTopicConfig{
		{Name: "cleanup.policy", Value: kmsg.StringPtr("compact")},
		{Name: "min.cleanable.dirty.ratio", Value: kmsg.StringPtr("0")},
		{Name: "max.compaction.lag.ms", Value: kmsg.StringPtr("1")}, // or the active segment is spared
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, t)
	response, err := request.RequestWith(ctx, client)
	must(err)
	if code := response.Topics[0].ErrorCode; code != 0 {
		log.Fatal("the topic was not created: error ", code)
	}
}

func read(ctx context.Context, client *kgo.Client) {
	client.AddConsumeTopics(topic)
	for done := false; !done; {
		fetches := client.PollFetches(ctx)
		must(fetches.Err())
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			for _, r := range p.Records {
				show(r)
				done = r.Offset+1 == p.HighWatermark
			}
		})
	}
}

func show(r *kgo.Record) {
	if string(r.Key) != "churn" {
		fmt.Printf("%d %s %x\n", r.Offset, r.Key, r.Value)
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
