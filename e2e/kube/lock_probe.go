// Takes and releases a lock with the Go client, configured by the environment alone.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

func main() {
	version := flag.Bool("version", false, "only show that it runs, as building an image requires")
	flag.Parse()
	if *version {
		fmt.Println(runtime.Version())
	} else if os.Getenv("LOCKSTEP_ENDPOINTS") == "" {
		log.Fatal("set LOCKSTEP_ENDPOINTS")
	} else if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	config, err := lockstep.ConfigFromEnv()
	if err != nil {
		return err
	}
	client, err := lockstep.NewClient(config)
	if err != nil {
		return err
	}
	defer client.Close()
	lock, err := client.Lock(ctx, "orders/42")
	if err != nil {
		return err
	}
	fmt.Println("locked through", config.Endpoints)
	return lock.Release(ctx)
}
