// Command go-redis uses go-redis with its default settings, with REDIS_URL set. Then it runs workloads for failover.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const pace = 20 * time.Millisecond

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal[T any](expected, actual T) {
	if !reflect.DeepEqual(expected, actual) {
		log.Panicf("expected %v, but got %v", expected, actual)
	}
}

func main() {
	client := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	commands(client)
	streams(client)
	run(workloads(client))
}

func commands(client *redis.Client) {
	equal(true, must(client.SetNX(ctx, "greeting", "hello", time.Hour).Result()))
	equal[error](redis.Nil, client.Get(ctx, "missing").Err())
	must(client.HSet(ctx, "user", "name", "Ann").Result())
	equal(map[string]string{"name": "Ann"}, must(client.HGetAll(ctx, "user").Result()))
	scores := []redis.Z{{Score: 1.5, Member: "ann"}}
	must(client.ZAdd(ctx, "scores", scores...).Result())
	equal(scores, must(client.ZRangeWithScores(ctx, "scores", 0, -1).Result()))
	keys := client.Scan(ctx, 0, "greet*", 0).Iterator()
	equal(true, keys.Next(ctx))
	equal("greeting", keys.Val())

	overtaken := func(tx *redis.Tx) error {
		must(client.Set(ctx, "greeting", "changed", 0).Result())
		_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Del(ctx, "greeting").Err() })
		return err
	}
	equal[error](redis.TxFailedErr, client.Watch(ctx, overtaken, "greeting"))
	equal("changed", must(client.Get(ctx, "greeting").Result()))
}

func streams(client *redis.Client) {
	must(client.XGroupCreateMkStream(ctx, "events", "group", "$").Result())
	id := must(client.XAdd(ctx, &redis.XAddArgs{Stream: "events", Values: []string{"kind", "paid"}}).Result())
	read := &redis.XReadGroupArgs{Group: "group", Consumer: "one", Streams: []string{"events", ">"}}
	equal("paid", must(client.XReadGroup(ctx, read).Result())[0].Messages[0].Values["kind"])
	claim := &redis.XAutoClaimArgs{Stream: "events", Group: "group", Consumer: "other", Start: "0"}
	equal(nil, client.XAutoClaim(ctx, claim).Err())
	equal(map[string]int64{"other": 1}, must(client.XPending(ctx, "events", "group").Result()).Consumers)
	equal(1, must(client.XAck(ctx, "events", "group", id).Result()))
	// go-redis refuses fields of these replies that it does not know.
	equal(1, must(client.XInfoStream(ctx, "events").Result()).Length)
	equal(1, must(client.XInfoStreamFull(ctx, "events", 0).Result()).Length)
	equal(id, must(client.XInfoGroups(ctx, "events").Result())[0].LastDeliveredID)
	equal(2, len(must(client.XInfoConsumers(ctx, "events", "group").Result())))
	equal(0, must(client.ClientInfo(ctx).Result()).DB)
}

// A workload writes the numbers from 0 on, and in the end reads them back.
type workload struct {
	name   string
	write  func(number string) error
	stored func() []string
}

func workloads(client *redis.Client) []workload {
	inBoth := func(key string) func() []string {
		return func() []string { return must(client.SInter(ctx, key+":1", key+":2").Result()) }
	}
	addTwice := func(key, number string) func(redis.Pipeliner) error {
		return func(pipe redis.Pipeliner) error {
			pipe.SAdd(ctx, key+":1", number)
			pipe.SAdd(ctx, key+":2", number)
			return nil
		}
	}
	script := redis.NewScript("redis.call('sadd', KEYS[1], ARGV[1]) return redis.call('sadd', KEYS[2], ARGV[1])")
	news := client.Subscribe(ctx, "news")
	must(news.Receive(ctx))
	messages, heard := news.Channel(), []string{}
	return []workload{
		{"pipelines", func(number string) error {
			_, err := client.Pipelined(ctx, addTwice("pipelined", number))
			return err
		}, inBoth("pipelined")},
		{"transactions", func(number string) error {
			return client.Watch(ctx, func(tx *redis.Tx) error {
				_, err := tx.TxPipelined(ctx, addTwice("watched", number))
				return err
			}, "watched:1")
		}, inBoth("watched")},
		{"scripts", func(number string) error {
			return script.Run(ctx, client, []string{"scripted:1", "scripted:2"}, number).Err()
		}, inBoth("scripted")},
		{"streams", func(number string) error {
			return client.XAdd(ctx, &redis.XAddArgs{Stream: "stream", Values: []string{"number", number}}).Err()
		}, func() (numbers []string) {
			for _, entry := range must(client.XRange(ctx, "stream", "-", "+").Result()) {
				numbers = append(numbers, entry.Values["number"].(string))
			}
			return numbers
		}},
		// Messages are not stored, so only those that arrive count. That shows whether the subscriber comes back.
		{"messages", func(number string) error {
			if err := client.Publish(ctx, "news", number).Err(); err != nil {
				return err
			}
			for {
				select {
				case message := <-messages:
					if heard = append(heard, message.Payload); message.Payload == number {
						return nil
					}
				case <-time.After(time.Second):
					return errors.New("the message has not arrived")
				}
			}
		}, func() []string { return heard }},
	}
}

// run runs the workloads side by side until the input ends.
func run(workloads []workload) {
	var ended atomic.Bool
	var running sync.WaitGroup
	for _, load := range workloads {
		fmt.Println("workload", load.name)
	}
	for _, load := range workloads {
		running.Go(func() {
			for number := 0; !ended.Load(); number++ {
				time.Sleep(pace)
				if err := load.write(strconv.Itoa(number)); err != nil {
					fmt.Println("failed", load.name, number, err)
				} else {
					fmt.Println("acknowledged", load.name, number)
				}
			}
		})
	}
	must(io.Copy(io.Discard, os.Stdin))
	ended.Store(true)
	running.Wait()
	for _, load := range workloads {
		for _, number := range load.stored() {
			fmt.Println("stored", load.name, number)
		}
	}
}
