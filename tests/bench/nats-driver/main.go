// NATS JetStream for the benchmark: a server of a cluster of three, and the client that does the work.
//
//	driver server NAME PORT PEER_PORT ROUTES FOLDER sync|async
//	driver prepare|fill|send|drain|pop|latency|spread|replay|shared URLS NUMBER…    prints one line of JSON
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

type outcome struct {
	Messages int     `json:"messages"`
	Seconds  float64 `json:"seconds"`
	Micros   []int64 `json:"micros"`
}

const patience = 60 * time.Second

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: driver WHAT URLS NUMBER…")
	}
	if os.Args[1] == "server" {
		serve(os.Args[2:])
		return
	}
	var numbers []int
	for _, word := range os.Args[3:] {
		number, err := strconv.Atoi(word)
		if err != nil {
			log.Fatal(err)
		}
		numbers = append(numbers, number)
	}
	done, err := run(os.Args[1], os.Args[2], numbers)
	if err != nil {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(done); err != nil {
		log.Fatal(err)
	}
}

func serve(words []string) {
	port, _ := strconv.Atoi(words[1])
	peer, _ := strconv.Atoi(words[2])
	options := &server.Options{
		ServerName: words[0],
		Host:       "127.0.0.1",
		Port:       port,
		JetStream:  true,
		StoreDir:   words[4],
		Cluster:    server.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: peer},
		Routes:     server.RoutesFromStr(words[3]),
		NoSigs:     true,
		SyncAlways: words[5] == "sync",
	}
	one, err := server.NewServer(options)
	if err != nil {
		log.Fatal(err)
	}
	one.Start()
	one.WaitForShutdown()
}

func run(what, urls string, numbers []int) (outcome, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*patience)
	defer cancel()
	connection, err := nats.Connect(urls, nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1))
	if err != nil {
		return outcome{}, err
	}
	defer connection.Close()
	stream, err := jetstream.New(connection, jetstream.WithPublishAsyncMaxPending(2000))
	if err != nil {
		return outcome{}, err
	}
	// The client picks a random server, and all but the stream's leader add a hop. RaftMQ's client
	// connects to its leader, so this one does too.
	if name, found := streamOf[what]; found && strings.Contains(urls, ",") {
		leader, err := leaderURL(ctx, stream, name, urls)
		if err != nil {
			return outcome{}, err
		}
		return run(what, leader, numbers)
	}
	switch what {
	case "prepare":
		return outcome{}, prepare(ctx, stream)
	case "fill":
		return fill(stream, numbers[0], func(int) string { return "backlog" })
	case "send":
		return send(ctx, stream, numbers[0], numbers[1], time.Duration(numbers[2])*time.Second)
	case "drain":
		return drain(ctx, stream, "backlog", numbers[0])
	case "pop":
		return pop(ctx, stream, numbers[0], numbers[1], numbers[2], numbers[3])
	case "latency":
		return latency(ctx, stream, numbers[0], numbers[0]*numbers[1], numbers[2])
	case "spread":
		return fill(stream, numbers[0]*numbers[1], func(nth int) string { return sharedSubject(nth % numbers[0]) })
	case "replay":
		return drain(ctx, stream, sharedSubject(numbers[0]), numbers[1])
	case "shared":
		return sharedSends(ctx, stream, numbers[0], numbers[1], numbers[2], numbers[3], numbers[4])
	}
	return outcome{}, fmt.Errorf("there is no work %q", what)
}

// The stream that each measured workload uses.
var streamOf = map[string]string{
	"send": "bench", "drain": "backlog", "pop": "backlog", "latency": "steady",
	"replay": sharedStream, "shared": sharedStream,
}

// The servers are named n0, n1 and n2, in the order of their URLs.
func leaderURL(ctx context.Context, client jetstream.JetStream, name, urls string) (string, error) {
	stream, err := client.Stream(ctx, name)
	if err != nil {
		return "", err
	}
	cluster := stream.CachedInfo().Cluster
	for nth, url := range strings.Split(urls, ",") {
		if cluster != nil && cluster.Leader == fmt.Sprintf("n%d", nth) {
			return url, nil
		}
	}
	return "", fmt.Errorf("the stream %s has no leader", name)
}

// Creates the streams, once the three servers have found each other.
func prepare(ctx context.Context, stream jetstream.JetStream) error {
	until := time.Now().Add(patience)
	for _, name := range []string{"bench", "backlog", "steady", sharedStream} {
		config := jetstream.StreamConfig{Name: name, Subjects: []string{name}, Replicas: 3}
		if name == sharedStream {
			config.Subjects = []string{name + ".*"}
		}
		for {
			// No server answers before they have elected a leader.
			soon, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, err := stream.CreateStream(soon, config)
			cancel()
			if err == nil {
				break
			}
			if time.Now().After(until) {
				return err
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
	return nil
}

func fill(stream jetstream.JetStream, count int, subject func(int) string) (outcome, error) {
	body := make([]byte, 1024)
	for nth := range count {
		// Waits by itself when too many are under way.
		if _, err := stream.PublishAsync(subject(nth), body, jetstream.WithStallWait(patience)); err != nil {
			return outcome{}, err
		}
	}
	select {
	case <-stream.PublishAsyncComplete():
		return outcome{}, nil
	case <-time.After(patience):
		return outcome{}, errors.New("the backlog was not stored in time")
	}
}

func send(ctx context.Context, stream jetstream.JetStream, callers, size int, lasts time.Duration) (outcome, error) {
	var all sync.WaitGroup
	var lock sync.Mutex
	var done outcome
	var failed error
	started := time.Now()
	for range callers {
		all.Add(1)
		go func() {
			defer all.Done()
			body := make([]byte, size)
			var micros []int64
			var err error
			for time.Since(started) < lasts && err == nil {
				sent := time.Now()
				_, err = stream.Publish(ctx, "bench", body)
				micros = append(micros, time.Since(sent).Microseconds())
			}
			lock.Lock()
			defer lock.Unlock()
			done.Micros = append(done.Micros, micros...)
			failed = errors.Join(failed, err)
		}()
	}
	all.Wait()
	done.Messages = len(done.Micros)
	done.Seconds = time.Since(started).Seconds()
	return done, failed
}

func consume(ctx context.Context, stream jetstream.JetStream, subject string, from jetstream.DeliverPolicy, each func(jetstream.Msg)) (jetstream.ConsumeContext, error) {
	config := jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: from}
	name, _, isShared := strings.Cut(subject, ".")
	if isShared {
		config.FilterSubject = subject
	}
	consumer, err := stream.CreateConsumer(ctx, name, config)
	if err != nil {
		return nil, err
	}
	return consumer.Consume(each)
}

func drain(ctx context.Context, stream jetstream.JetStream, subject string, count int) (outcome, error) {
	seen, ended := 0, make(chan outcome, 1)
	var started time.Time
	consuming, err := consume(ctx, stream, subject, jetstream.DeliverAllPolicy, func(jetstream.Msg) {
		if seen == 0 {
			started = time.Now()
		}
		if seen++; seen == count {
			ended <- outcome{Messages: count, Seconds: time.Since(started).Seconds()}
		}
	})
	if err != nil {
		return outcome{}, err
	}
	defer consuming.Stop()
	select {
	case done := <-ended:
		return done, nil
	case <-time.After(patience):
		return outcome{}, errors.New("the backlog was not read in time")
	}
}

// Measures the time from when a message was to be sent until each of so many consumers has it.
func latency(ctx context.Context, stream jetstream.JetStream, rate, count, groups int) (outcome, error) {
	arrived := make(chan int64, count*groups)
	var started time.Time
	due := func(nth int) time.Time {
		return started.Add(time.Duration(nth) * time.Second / time.Duration(rate))
	}
	for range groups {
		consuming, err := consume(ctx, stream, "steady", jetstream.DeliverNewPolicy, func(message jetstream.Msg) {
			nth := int(binary.BigEndian.Uint64(message.Data()))
			arrived <- time.Since(due(nth)).Microseconds()
		})
		if err != nil {
			return outcome{}, err
		}
		defer consuming.Stop()
	}
	time.Sleep(time.Second)
	started = time.Now()
	failures := make(chan error, count)
	for nth := range count {
		sleepUntil(due(nth))
		go func() {
			body := make([]byte, 1024)
			binary.BigEndian.PutUint64(body, uint64(nth))
			if _, err := stream.Publish(ctx, "steady", body); err != nil {
				failures <- err
			}
		}()
	}
	done := outcome{Messages: count * groups}
	for range done.Messages {
		select {
		case micros := <-arrived:
			done.Micros = append(done.Micros, micros)
		case err := <-failures:
			return done, err
		case <-time.After(patience):
			return done, fmt.Errorf("%d of %d came", len(done.Micros), done.Messages)
		}
	}
	done.Seconds = time.Since(started).Seconds()
	return done, nil
}

// sleepUntil uses the kernel's timer: time.Sleep would start each send up to a millisecond late.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		pause := syscall.NsecToTimespec(left.Nanoseconds())
		// An interrupted sleep is repeated.
		_ = syscall.Nanosleep(&pause, nil)
	}
}
