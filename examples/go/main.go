// Sends a message with the remoting client, and consumes until it arrives.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

func main() {
	rlog.SetLogLevel("error")
	nameservers := []string{"127.0.0.1:9876"}
	if list := os.Getenv("NAMESRV_ADDR"); list != "" {
		nameservers = strings.Split(list, ";")
	}

	shop, err := rocketmq.NewProducer(producer.WithNameServer(nameservers))
	check(err)
	check(shop.Start())
	order := primitive.NewMessage("orders", []byte("hello from Go"))
	sent, err := shop.SendSync(context.Background(), order)
	check(err)
	fmt.Println("sent", sent.MsgID)

	billing, err := rocketmq.NewPushConsumer(
		consumer.WithNameServer(nameservers),
		consumer.WithGroupName("billing-go"),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
	)
	check(err)
	arrived, done := context.WithCancel(context.Background())
	defer done()
	check(billing.Subscribe("orders", consumer.MessageSelector{},
		func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			for _, message := range messages {
				fmt.Println("received", message.MsgId, string(message.Body))
				if message.MsgId == sent.MsgID {
					done()
				}
			}
			return consumer.ConsumeSuccess, nil
		}))
	check(billing.Start())

	<-arrived.Done()
	check(billing.Shutdown())
	check(shop.Shutdown())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
