package lockstep

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
)

func TestABusyServerLetsOneRequestInAtATime(t *testing.T) {
	const requests, orders = 300, 30
	ctx, client := testContext(t), startCluster(t, 1).client()
	defer client.Close()
	unrelated := must(client.Lock(ctx, "unrelated"))
	var isOver atomic.Bool
	defer isOver.Store(true)
	go func() {
		for !isOver.Load() {
		}
	}()
	var inside [orders]atomic.Int32
	var arrived sync.WaitGroup
	arrived.Add(requests)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var order int
		must(fmt.Sscanf(r.URL.Path, "/%d", &order))
		arrived.Done()
		arrived.Wait()
		lock, err := client.Lock(r.Context(), fmt.Sprint("orders/", order))
		if err != nil {
			fmt.Fprint(w, err)
			return
		}
		isAlone := inside[order].Add(1) == 1
		// The work takes a round trip, in which a second holder would show.
		err = lock.Renew(r.Context())
		inside[order].Add(-1)
		fmt.Fprint(w, isAlone, err, lock.Release(r.Context()))
	}))
	defer server.Close()
	answers := make(chan string)
	for n := range requests {
		go func(n int) {
			response := must(http.Get(fmt.Sprint(server.URL, "/", n%orders)))
			defer response.Body.Close()
			answers <- string(must(io.ReadAll(response.Body)))
		}(n)
	}
	for range requests {
		if answer := <-answers; answer != "true <nil> <nil>" {
			t.Error(answer)
		}
	}
	if err := unrelated.Release(ctx); err != nil {
		t.Fatal(err)
	}
}
