// A replica of the drill's job: replica PERIOD_MS. It prints the events that drill.py judges.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

func main() {
	period := must(time.ParseDuration(os.Args[1] + "ms"))
	client := must(lockstep.NewClient(must(lockstep.ConfigFromEnv())))
	log.Fatal(client.Job("drill/job", period).Run(context.Background(), func(ctx context.Context, run *lockstep.Run) error {
		record := func(event string) { fmt.Println(event, run.Start.UnixMilli(), run.Token(), "go") }
		record("began")
		time.Sleep(period / 5)
		record("worked")
		if err := run.Complete(ctx); err != nil {
			return err
		}
		record("committed")
		return nil
	}))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
