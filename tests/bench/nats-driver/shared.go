package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// The topics of a shared broker are subjects of one stream, so that they share a log too.
const sharedStream = "shared"

func sharedSubject(topic int) string {
	return fmt.Sprintf("%s.%d", sharedStream, topic)
}

// Measures sends at a steady rate to all topics, which each have a live consumer. If backlog is
// not 0, another consumer meanwhile replays that many messages of one topic after the other.
func sharedSends(ctx context.Context, stream jetstream.JetStream, topics, rate, seconds, backlog, stride int) (outcome, error) {
	var received atomic.Int64
	for topic := range topics {
		consuming, err := consume(ctx, stream, sharedSubject(topic), jetstream.DeliverNewPolicy, func(jetstream.Msg) {
			received.Add(1)
		})
		if err != nil {
			return outcome{}, err
		}
		defer consuming.Stop()
	}
	time.Sleep(time.Second)
	var stopped atomic.Bool
	replayed := make(chan error, 1)
	go func() {
		var err error
		for topic := 0; backlog > 0 && err == nil && !stopped.Load(); topic += stride {
			_, err = drain(ctx, stream, sharedSubject(topic%topics), backlog)
		}
		replayed <- err
	}()
	done := outcome{Messages: rate * seconds, Micros: make([]int64, rate*seconds)}
	results := make(chan error, done.Messages)
	started := time.Now()
	for nth := range done.Messages {
		due := started.Add(time.Duration(nth) * time.Second / time.Duration(rate))
		sleepUntil(due)
		go func() {
			_, err := stream.Publish(ctx, sharedSubject(nth%topics), make([]byte, 1024))
			done.Micros[nth] = time.Since(due).Microseconds()
			results <- err
		}()
	}
	var failed error
	for range done.Messages {
		failed = errors.Join(failed, <-results)
	}
	done.Seconds = time.Since(started).Seconds()
	stopped.Store(true)
	if received.Load() == 0 {
		failed = errors.Join(failed, errors.New("the consumers got nothing"))
	}
	return done, errors.Join(failed, <-replayed)
}
