package main

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// goRedis has a client for each node, which pipelines concurrent calls.
// Calls take them in turn, as behind a Service.
type goRedis struct {
	clients   []*redis.Client
	pipelines []redis.StringCmdable
	calls     atomic.Uint64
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

func (g *goRedis) next() redis.StringCmdable {
	return g.pipelines[g.calls.Add(1)%uint64(len(g.pipelines))]
}

func (g *goRedis) Get(ctx context.Context, key string) ([]byte, error) {
	return g.next().Get(ctx, key).Bytes()
}

func (g *goRedis) Put(ctx context.Context, key string, value []byte) error {
	return g.next().Set(ctx, key, value, 0).Err()
}

func (g *goRedis) Close() (err error) {
	for _, client := range g.clients {
		err = errors.Join(err, client.Close())
	}
	return err
}
