package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"
)

// tally is the output of the ask command.
type tally struct {
	Requests int            `json:"requests"`
	Failed   int            `json:"failed"`
	Slowest  slowest        `json:"slowest"`
	Servers  map[string]int `json:"servers"`            // successful responses by server, such as "web/v1"
	Failures []string       `json:"failures,omitempty"` // the first maxFailures errors
}

// slowest describes the slowest request.
type slowest struct {
	MS    int64   `json:"ms"`
	URL   string  `json:"url"`
	After float64 `json:"after"` // seconds since the first request
}

// maxFailures is the number of failures that are listed individually.
const maxFailures = 10

// load requests the URLs in turn until it is stopped, at a constant rate regardless of response
// times. Failed requests are not retried.
func load(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("ask", flag.ContinueOnError)
	rate := flags.Int("rate", 10, "requests per second")
	limit := flags.Duration("for", 0, "stop after this duration")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() == 0 || *rate < 1 || *rate > 10_000 {
		return errors.New("ask requires at least one URL, and a rate from 1 to 10000")
	}
	if *limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, *limit)
		defer cancel()
	}
	t := generateLoad(ctx, newClient(getTimeout), *rate, flags.Args())
	if err := json.NewEncoder(os.Stdout).Encode(t); err != nil {
		return err
	}
	if t.Failed > 0 {
		return fmt.Errorf("%d of %d requests failed", t.Failed, t.Requests)
	}
	return nil
}

func generateLoad(ctx context.Context, client *http.Client, rate int, urls []string) *tally {
	t := &tally{Servers: map[string]int{}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	start := time.Now()
	tick := time.NewTicker(time.Second / time.Duration(rate))
	defer tick.Stop()
	for ctx.Err() == nil {
		url := urls[t.Requests%len(urls)]
		t.Requests++
		wg.Go(func() {
			sent := time.Now()
			r, err := doRequest(context.WithoutCancel(ctx), client, http.MethodGet, url, nil)
			if err == nil && r.status != http.StatusOK {
				err = fmt.Errorf("%s: status %d", url, r.status)
			}
			mu.Lock()
			defer mu.Unlock()
			if ms := time.Since(sent).Milliseconds(); ms > t.Slowest.MS {
				t.Slowest = slowest{MS: ms, URL: url, After: sent.Sub(start).Seconds()}
			}
			if err == nil {
				t.Servers[r.header.Get("Server")]++
				return
			}

			t.Failed++
			if t.Failed <= maxFailures {
				t.Failures = append(t.Failures, fmt.Sprintf("after %.1f s: %v", sent.Sub(start).Seconds(), err))
			}
		})
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	wg.Wait()
	return t
}
