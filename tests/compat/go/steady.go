package main

import (
	"context"
	"io"
	"os"
	"strconv"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

func init() {
	actions["steady"] = steady
}

// steady is an application with default settings: a producer, two concurrent and two orderly
// consumers.
func steady(o options) {
	for nth := 0; nth < 2; nth++ {
		consumeSteadily(o, "concurrent", nth)
		consumeSteadily(o, "orderly", nth)
	}
	p, err := rocketmq.NewProducer(
		producer.WithNameServer([]string{o.namesrv}),
		producer.WithGroupName(o.topic),
	)
	if err == nil {
		err = p.Start()
	}
	if err != nil {
		fail("start the producer", err)
	}
	go func() {
		for number := 0; ; number++ {
			time.Sleep(50 * time.Millisecond)
			message := primitive.NewMessage(o.topic, []byte(strconv.Itoa(number)))
			kind := "sent"
			if _, err := p.SendSync(context.Background(), message); err != nil {
				kind = "failed"
			}
			say(kind, "body", number, "at", time.Now().UnixMilli())
		}
	}()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func consumeSteadily(o options, mode string, nth int) {
	c, err := rocketmq.NewPushConsumer(
		consumer.WithNameServer([]string{o.namesrv}),
		consumer.WithGroupName(o.topic+"-"+mode),
		consumer.WithInstance(o.topic+mode+strconv.Itoa(nth)),
		consumer.WithConsumerOrder(mode == "orderly"),
	)
	if err != nil {
		fail("new consumer", err)
	}
	report := func(_ context.Context, got ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range got {
			say(mode, "body", string(m.Body), "consumer", nth, "queue", m.Queue.QueueId,
				"offset", m.QueueOffset, "at", time.Now().UnixMilli())
		}
		return consumer.ConsumeSuccess, nil
	}
	if err = c.Subscribe(o.topic, consumer.MessageSelector{}, report); err == nil {
		err = c.Start()
	}
	if err != nil {
		fail("start the consumer", err)
	}
}
