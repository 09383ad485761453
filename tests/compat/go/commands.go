package main

import (
	"bufio"
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

func init() {
	actions["commands"] = serve
}

// command holds the fields of one line of the protocol in harness/v5/driver.py.
type command map[string]string

// sender is a client of that protocol. A transactional producer cannot send other messages.
type sender struct {
	plain         rocketmq.Producer
	transactional rocketmq.TransactionProducer
}

var (
	senders sync.Map
	// The client's registry of instances is not safe for concurrent starts.
	starting sync.Mutex
)

func serve(o options) {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Split(input.Text(), "\t")
		c := command{"namesrv": o.namesrv}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			c[name] = value
		}
		go func() {
			if result, err := c.run(words[0]); err != nil {
				say("response", "call", c["call"], "error", strings.ReplaceAll(err.Error(), "\n", " "))
			} else {
				say("response", "call", c["call"], "id", result, "reply", result)
			}
		}()
	}
}

// run returns the ID of a sent message, or the body of a reply.
func (c command) run(verb string) (string, error) {
	if verb == "send" {
		return c.send()
	}
	if verb == "request" {
		reply, err := senderOf(c["client"]).plain.Request(context.Background(), 10*time.Second, c.message())
		if err != nil {
			return "", err
		}
		return string(reply.Body), nil
	}
	starting.Lock()
	defer starting.Unlock()
	switch verb {
	case "producer":
		return "", c.startProducer()
	case "push":
		return "", c.startConsumer()
	}
	return "", errors.New("unknown command " + verb)
}

func senderOf(client string) sender {
	found, _ := senders.Load(client)
	return found.(sender)
}

func (c command) number(name string) int {
	number, _ := strconv.Atoi(c[name])
	return number
}

func (c command) credentials() primitive.Credentials {
	return primitive.Credentials{AccessKey: c["user"], SecretKey: c["password"]}
}

func (c command) trace() *primitive.TraceConfig {
	return &primitive.TraceConfig{
		GroupName:    c["client"],
		NamesrvAddrs: []string{c["namesrv"]},
		Credentials:  c.credentials(),
	}
}

// instance is shared by the clients of a topic, as in one application: a producer is registered
// for transaction checks by the heartbeat that a starting consumer sends. It signs with
// the credentials of its first client, and its name is logged, so the length stands for a password.
func (c command) instance() string {
	if c["instance"] != "" {
		return c["instance"]
	}
	return c["topic"] + "-" + c["user"] + "-" + strconv.Itoa(len(c["password"]))
}

func (c command) startProducer() (err error) {
	settings := []producer.Option{
		producer.WithNameServer([]string{c["namesrv"]}),
		producer.WithGroupName(c["client"]),
		producer.WithInstanceName(c.instance()),
		producer.WithCredentials(c.credentials()),
		producer.WithSendMsgTimeout(time.Duration(c.number("timeout")) * time.Second),
		producer.WithQueueSelector(producer.NewHashQueueSelector()),
	}
	if c["trace"] != "" {
		settings = append(settings, producer.WithTrace(c.trace()))
	}
	var s sender
	if c["transactional"] != "" {
		if s.transactional, err = rocketmq.NewTransactionProducer(c, settings...); err == nil {
			err = s.transactional.Start()
		}
	} else if s.plain, err = rocketmq.NewProducer(settings...); err == nil {
		err = s.plain.Start()
	}
	senders.Store(c["client"], s)
	return err
}

func (c command) startConsumer() error {
	settings := []consumer.Option{
		consumer.WithNameServer([]string{c["namesrv"]}),
		consumer.WithGroupName(c["group"]),
		consumer.WithInstance(c.instance()),
		consumer.WithCredentials(c.credentials()),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerOrder(c["orderly"] != ""),
	}
	if c["trace"] != "" {
		settings = append(settings, consumer.WithTrace(c.trace()))
	}
	started, err := rocketmq.NewPushConsumer(settings...)
	if err == nil {
		err = started.Subscribe(c["topic"], consumer.MessageSelector{Type: consumer.TAG, Expression: c["tags"]}, c.consume)
	}
	if err == nil {
		err = started.Start()
	}
	return err
}

func (c command) consume(ctx context.Context, got ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	if c["replier"] != "" {
		reply, err := consumer.CreateReplyMessage(got[0], nil)
		if err == nil {
			// CreateReplyMessage drops the body that it is given.
			reply.Body = got[0].Body
			_, err = senderOf(c["replier"]).plain.SendSync(ctx, reply)
		}
		return consumer.ConsumeSuccess, err
	}
	attempt := int(got[0].ReconsumeTimes) + 1
	failures, _ := strconv.Atoi(got[0].GetProperty("failures"))
	say("got", "client", c["client"], "body", string(got[0].Body), "attempt", attempt,
		"p.failures", failures, "queue", got[0].Queue.QueueId)
	if c["hangs"] == "True" && got[0].GetProperty("hang") != "" {
		select {}
	}
	time.Sleep(time.Duration(c.number("pause")) * time.Millisecond)
	if attempt <= failures {
		if c["orderly"] != "" {
			return consumer.SuspendCurrentQueueAMoment, nil
		}
		return consumer.ConsumeRetryLater, nil
	}
	return consumer.ConsumeSuccess, nil
}

func (c command) message() *primitive.Message {
	m := primitive.NewMessage(c["topic"], []byte(c["body"])).WithTag(c["tag"])
	for name, value := range c {
		if strings.HasPrefix(name, "p.") {
			m.WithProperty(name[2:], value)
		}
	}
	m.WithProperty("end", c["transaction"])
	return m.WithShardingKey(c["group"])
}

func (c command) send() (string, error) {
	s, batch := senderOf(c["client"]), []*primitive.Message{c.message()}
	for len(batch) < c.number("copies") {
		batch = append(batch, c.message())
	}
	if s.transactional != nil {
		result, err := s.transactional.SendMessageInTransaction(context.Background(), batch[0])
		if err != nil {
			return "", err
		}
		return result.MsgID, nil
	}
	result, err := s.plain.SendSync(context.Background(), batch...)
	if err != nil {
		return "", err
	}
	if result.Status != primitive.SendOK {
		return "", errors.New("the status is " + status(result))
	}
	return result.MsgID, nil
}

func (c command) ExecuteLocalTransaction(m *primitive.Message) primitive.LocalTransactionState {
	if m.GetProperty("end") == "open" {
		return primitive.UnknowState
	}
	return outcome(m.GetProperty("end"))
}

func (c command) CheckLocalTransaction(m *primitive.MessageExt) primitive.LocalTransactionState {
	say("check", "client", c["client"], "body", string(m.Body))
	return outcome(m.GetProperty("check"))
}
