package main

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// goRedis has a client for each node. Calls take them in turn, as behind a Service.
type goRedis struct {
	clients      []*redis.Client
	pipelines    []*redis.AutoPipeliner
	begun, ended atomic.Int64
}

func connectGoRedis(_ context.Context, addresses []string) (library, error) {
	g := &goRedis{}
	for _, address := range addresses {
		client := redis.NewClient(&redis.Options{Addr: address})
		pipeline, err := client.AutoPipeline()
		if err != nil {
			return nil, err
		}
		g.clients = append(g.clients, client)
		g.pipelines = append(g.pipelines, pipeline)
	}
	return g, nil
}

// next pipelines only concurrent calls: that doubles their rate, but halves that of a lone caller.
func (g *goRedis) next() redis.StringCmdable {
	earlier := g.begun.Add(1) - 1
	node := earlier % int64(len(g.clients))
	if earlier == g.ended.Load() {
		return g.clients[node]
	}
	return g.pipelines[node]
}

func (g *goRedis) Get(ctx context.Context, key string) ([]byte, error) {
	defer g.ended.Add(1)
	return g.next().Get(ctx, key).Bytes()
}

func (g *goRedis) Put(ctx context.Context, key string, value []byte) error {
	defer g.ended.Add(1)
	return g.next().Set(ctx, key, value, 0).Err()
}

func (g *goRedis) Close() (err error) {
	for _, client := range g.clients {
		err = errors.Join(err, client.Close())
	}
	return err
}
