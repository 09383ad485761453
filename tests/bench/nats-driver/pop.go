package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// The values of Acks in work.rs.
const (
	batchAcks = iota
	concurrentAcks
	sequentialAcks
)

// A new durable consumer with three replicas and explicit acks receives the first messages of the
// backlog. Each receiver waits until its acks are confirmed before it fetches again.
func pop(ctx context.Context, stream jetstream.JetStream, count, receivers, batch, acks int) (outcome, error) {
	name := fmt.Sprintf("pop%d", time.Now().UnixNano())
	consumer, err := stream.CreateConsumer(ctx, "backlog", jetstream.ConsumerConfig{
		Durable:       name,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       10 * patience,
		MaxAckPending: -1,
		Replicas:      3,
	})
	if err != nil {
		return outcome{}, err
	}
	// A consumer is reported as created before every server routes fetches to it.
	for until := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		first, err := consumer.Next(jetstream.FetchMaxWait(time.Second))
		if err == nil {
			err = first.DoubleAck(ctx)
		}
		if err == nil {
			break
		}
		if time.Now().After(until) {
			return outcome{}, err
		}
	}
	var claimed, received atomic.Int64
	started := time.Now()
	err = concurrently(receivers, func(int) error {
		for claimed.Add(int64(batch)) <= int64(count) {
			fetched, err := consumer.Fetch(batch)
			if err != nil {
				return err
			}
			var messages []jetstream.Msg
			for message := range fetched.Messages() {
				messages = append(messages, message)
			}
			if err := errors.Join(fetched.Error(), acknowledge(ctx, messages, acks)); err != nil {
				return err
			}
			received.Add(int64(len(messages)))
		}
		return nil
	})
	done := outcome{Messages: int(received.Load()), Seconds: time.Since(started).Seconds()}
	return done, errors.Join(err, stream.DeleteConsumer(ctx, "backlog", name))
}

func acknowledge(ctx context.Context, messages []jetstream.Msg, acks int) error {
	if acks == concurrentAcks {
		return concurrently(len(messages), func(nth int) error { return messages[nth].DoubleAck(ctx) })
	}
	for nth, message := range messages {
		var err error
		// NATS has no batch of explicit acks. Its cheapest equivalent confirms only the last one.
		if acks == sequentialAcks || nth == len(messages)-1 {
			err = message.DoubleAck(ctx)
		} else {
			err = message.Ack()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func concurrently(count int, run func(int) error) error {
	results := make(chan error, count)
	for nth := range count {
		go func() { results <- run(nth) }()
	}
	var failed error
	for range count {
		failed = errors.Join(failed, <-results)
	}
	return failed
}
