package main

import (
	"context"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

func init() {
	actions["retry"] = retry
	actions["delay"] = delay
	actions["broadcast"] = func(o options) {
		consume(o, accept, consumer.WithConsumerModel(consumer.BroadCasting))
	}
	actions["transactions"] = transactions
}

func producerOptions(o options) []producer.Option {
	return []producer.Option{
		producer.WithNsResolver(primitive.NewPassthroughResolver([]string{o.namesrv})),
		producer.WithGroupName(o.topic + "_producer"),
		producer.WithSendMsgTimeout(20 * time.Second),
		// For a message without a key the selector takes any queue.
		producer.WithQueueSelector(producer.NewHashQueueSelector()),
	}
}

func startProducer(o options) rocketmq.Producer {
	p, err := rocketmq.NewProducer(producerOptions(o)...)
	if err != nil {
		fail("new producer", err)
	}
	if err := p.Start(); err != nil {
		fail("start the producer", err)
	}
	return p
}

// consume hands each message to handle until standard input ends.
func consume(o options, handle func(context.Context, *primitive.MessageExt) consumer.ConsumeResult, more ...consumer.Option) {
	c, err := rocketmq.NewPushConsumer(append([]consumer.Option{
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{o.namesrv})),
		consumer.WithGroupName(o.group),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerOrder(o.orderly),
		consumer.WithMaxReconsumeTimes(int32(o.max)),
	}, more...)...)
	if err != nil {
		fail("new consumer", err)
	}
	each := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		return handle(ctx, messages[0]), nil
	}
	if err := c.Subscribe(o.topic, consumer.MessageSelector{}, each); err != nil {
		fail("subscribe", err)
	}
	if err := c.Start(); err != nil {
		fail("start the consumer", err)
	}
	say("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	if err := c.Shutdown(); err != nil {
		fail("shut the consumer down", err)
	}
}

func accept(_ context.Context, m *primitive.MessageExt) consumer.ConsumeResult {
	received("got", m)
	return consumer.ConsumeSuccess
}

// retry sends the bodies and consumes them, failing as the first word of each asks.
func retry(o options) {
	p := startProducer(o)
	for _, body := range strings.Split(o.bodies, ",") {
		m := primitive.NewMessage(o.topic, []byte(body))
		if o.orderly {
			// Messages for an orderly consumer all go to one queue.
			m.WithShardingKey("one")
		}
		sendSync(p, m)
	}
	consume(o, func(ctx context.Context, m *primitive.MessageExt) consumer.ConsumeResult {
		received("got", m)
		switch asked, _, _ := strings.Cut(string(m.Body), "-"); {
		case asked == "later" && o.orderly:
			return consumer.SuspendCurrentQueueAMoment
		case asked == "later", asked == "once" && m.ReconsumeTimes == 0:
			return consumer.ConsumeRetryLater
		case asked == "level1", asked == "dead":
			concurrently, _ := primitive.GetConcurrentlyCtx(ctx)
			concurrently.DelayLevelWhenNextConsume = map[string]int{"level1": 1, "dead": -1}[asked]
			return consumer.ConsumeRetryLater
		}
		return consumer.ConsumeSuccess
	})
	_ = p.Shutdown()
}

// delay sends a message of each delay level and receives them.
func delay(o options) {
	p := startProducer(o)
	for _, level := range strings.Split(o.bodies, ",") {
		number, err := strconv.Atoi(level)
		if err != nil {
			fail("level", err)
		}
		sendSync(p, primitive.NewMessage(o.topic, []byte(level+"-0")).WithDelayTimeLevel(number))
	}
	consume(o, accept)
	_ = p.Shutdown()
}

// transactions sends messages whose bodies say how their transactions end, as the Java driver does, and receives them.
func transactions(o options) {
	p, err := rocketmq.NewTransactionProducer(outcomes{}, producerOptions(o)...)
	if err != nil {
		fail("new producer", err)
	}
	if err := p.Start(); err != nil {
		fail("start the producer", err)
	}
	for _, kind := range strings.Split(o.bodies, ",") {
		body := kind + "-0"
		result, err := p.SendMessageInTransaction(context.Background(), primitive.NewMessage(o.topic, []byte(body)))
		if err != nil {
			report(body, nil, err)
			continue
		}
		report(body, result.SendResult, nil)
	}
	// Brokers check back only after a heartbeat of the producer. It is part of the consumer's heartbeat, which is sent at
	// once.
	consume(o, accept)
	_ = p.Shutdown()
}

type outcomes struct{}

func (outcomes) ExecuteLocalTransaction(m *primitive.Message) primitive.LocalTransactionState {
	say("local", "body", string(m.Body), "at", time.Now().UnixMilli())
	if strings.HasPrefix(string(m.Body), "checked") {
		return primitive.UnknowState
	}
	return outcome(string(m.Body))
}

func (outcomes) CheckLocalTransaction(m *primitive.MessageExt) primitive.LocalTransactionState {
	say("check", "body", string(m.Body), "at", time.Now().UnixMilli())
	return outcome(string(m.Body))
}

func outcome(body string) primitive.LocalTransactionState {
	if strings.Contains(body, "commit") {
		return primitive.CommitMessageState
	}
	return primitive.RollbackMessageState
}
