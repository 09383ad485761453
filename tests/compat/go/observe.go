package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

func init() {
	actions["observe"] = observe
}

func see(path string, fields map[string]any) {
	for name, value := range fields {
		say("seen", "path", path+"."+name, "value", value)
	}
}

func seeMessage(path string, m *primitive.MessageExt) {
	fields := map[string]any{
		"topic": m.Topic, "body": string(m.Body), "flag": m.Flag, "transactionId": m.TransactionId,
		"msgId": m.MsgId, "offsetMsgId": m.OffsetMsgId, "queue": m.Queue, "sysFlag": m.SysFlag,
		"queueOffset": m.QueueOffset, "bornTimestamp": m.BornTimestamp, "bornHost": m.BornHost,
		"storeTimestamp": m.StoreTimestamp, "storeHost": m.StoreHost, "bodyCRC": m.BodyCRC,
		"commitLogOffset": m.CommitLogOffset, "reconsumeTimes": m.ReconsumeTimes,
		"preparedTransactionOffset": m.PreparedTransactionOffset,
	}
	for name, value := range m.GetProperties() {
		fields["properties["+name+"]"] = value
	}
	see(path, fields)
}

func seeSend(path string, r *primitive.SendResult, err error) {
	if err != nil {
		fail(path, err)
	}
	see(path, map[string]any{
		"status": r.Status, "msgId": r.MsgID, "offsetMsgId": r.OffsetMsgID, "queue": r.MessageQueue,
		"queueOffset": r.QueueOffset, "transactionId": r.TransactionID, "regionId": r.RegionID,
		"traceOn": r.TraceOn,
	})
}

type checker struct{ once *sync.Once }

func (checker) ExecuteLocalTransaction(*primitive.Message) primitive.LocalTransactionState {
	return primitive.UnknowState
}

func (c checker) CheckLocalTransaction(m *primitive.MessageExt) primitive.LocalTransactionState {
	state := primitive.UnknowState
	c.once.Do(func() {
		seeMessage("transactional.check1", m)
		state = primitive.CommitMessageState
	})
	return state
}

// observe prints what the differential test compares. Each message is sent when the previous one
// has been retried, so that all offsets are deterministic. The topic has one queue.
func observe(o options) {
	// A process accepts checks only for the group of its first client.
	settings := append(producerOptions(o), producer.WithGroupName(o.topic+"_tx"))
	tx, err := rocketmq.NewTransactionProducer(checker{new(sync.Once)}, settings...)
	if err != nil || tx.Start() != nil {
		fail("start the producer", err)
	}
	p := startProducer(o)
	retried := make(chan struct{})
	go consume(o, func(ctx context.Context, m *primitive.MessageExt) consumer.ConsumeResult {
		seeMessage(fmt.Sprintf("%s.received%d", m.Body, m.ReconsumeTimes), m)
		if m.ReconsumeTimes > 0 {
			retried <- struct{}{}
			return consumer.ConsumeSuccess
		}
		concurrently, _ := primitive.GetConcurrentlyCtx(ctx)
		concurrently.DelayLevelWhenNextConsume = 1
		return consumer.ConsumeRetryLater
	})
	for _, kind := range []string{"plain", "delayed", "timer", "transactional"} {
		m := message(o, kind, 1)
		switch kind {
		case "delayed":
			m.WithDelayTimeLevel(1)
		case "timer":
			m.WithProperty("TIMER_DELIVER_MS", strconv.FormatInt(time.Now().UnixMilli()+3000, 10))
		}
		if kind == "transactional" {
			result, err := tx.SendMessageInTransaction(context.Background(), m)
			if err != nil {
				fail(kind, err)
			}
			seeSend(kind+".defer", result.SendResult, nil)
		} else {
			result, err := p.SendSync(context.Background(), m)
			seeSend(kind+".defer", result, err)
		}
		<-retried
	}
}
