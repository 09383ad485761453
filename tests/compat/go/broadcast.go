package main

import (
	"context"
	"io"
	"os"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

func init() {
	actions["broadcast"] = broadcast
}

// broadcast consumes in broadcasting mode until standard input ends.
func broadcast(o options) {
	c, err := rocketmq.NewPushConsumer(
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{o.namesrv})),
		consumer.WithGroupName(o.group),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerModel(consumer.BroadCasting),
	)
	if err != nil {
		fail("new consumer", err)
	}
	each := func(ctx context.Context, got ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		return accept(ctx, got[0]), nil
	}
	if err := c.Subscribe(o.topic, consumer.MessageSelector{}, each); err != nil {
		fail("subscribe", err)
	}
	if err := c.Start(); err != nil {
		fail("start the consumer", err)
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
}
