// This program drives sarama or kafka-go; see TestOtherClients for its commands.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

type client interface {
	follow(topic string)
	send(topic, key, value string) error
}

func main() {
	var c client = kafkaGo(os.Args[2])
	if os.Args[1] == "sarama" {
		c = newSarama(os.Args[2])
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if words[0] == "follow" {
			go c.follow(words[1])
			continue
		}
		check(c.send(words[1], words[2], words[3]))
		fmt.Println("sent", words[3])
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func show(topic string, offset int64, key, value []byte) {
	fmt.Printf("%s %d %s=%s\n", topic, offset, key, value)
}

// kafkaGo is the address of a broker.
type kafkaGo string

func (broker kafkaGo) follow(topic string) {
	r := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{string(broker)}, Topic: topic})
	for {
		m, err := r.ReadMessage(context.Background())
		check(err)
		show(topic, m.Offset, m.Key, m.Value)
	}
}

func (broker kafkaGo) send(topic, key, value string) error {
	w := &kafka.Writer{Addr: kafka.TCP(string(broker)), Topic: topic, RequiredAcks: kafka.RequireAll, BatchSize: 1}
	w.Transport = new(kafka.Transport) // the shared one would not know a new topic for some seconds
	return w.WriteMessages(context.Background(), kafka.Message{Key: []byte(key), Value: []byte(value)})
}

type saramaClient struct {
	producer sarama.SyncProducer
	consumer sarama.Consumer
}

func newSarama(broker string) (c saramaClient) {
	cfg := sarama.NewConfig()
	cfg.Producer.Idempotent = true
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Producer.Return.Successes = true
	cfg.Net.MaxOpenRequests = 1
	var err error
	c.producer, err = sarama.NewSyncProducer([]string{broker}, cfg)
	check(err)
	c.consumer, err = sarama.NewConsumer([]string{broker}, cfg)
	check(err)
	return c
}

func (c saramaClient) follow(topic string) {
	p, err := c.consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	check(err)
	for m := range p.Messages() {
		show(topic, m.Offset, m.Key, m.Value)
	}
}

func (c saramaClient) send(topic, key, value string) error {
	m := &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)}
	_, _, err := c.producer.SendMessage(m)
	return err
}
