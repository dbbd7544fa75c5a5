package main

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A visitedSite is a page, and the network from which it is requested.
type visitedSite struct {
	from place.Place
	url  string
}

// outageDuring returns the longest time without the page, from the start of a command until the page
// has responded after its end.
func (s visitedSite) outageDuring(ctx context.Context, command func() error) (longest time.Duration, _ error) {
	client := s.from.Client(false)
	client.Timeout = 100 * time.Millisecond // a dropped SYN would be repeated only after a second
	responds := func() (bool, error) {
		response, err := client.Get(s.url)
		if err != nil {
			return false, err
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK, nil
	}
	if err := pollUntil(ctx, "reach the site", responds); err != nil {
		return 0, err
	}

	var commandErr error
	done := make(chan struct{})
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		defer close(done)
		commandErr = command()
	})

	const interval, limit = 10 * time.Millisecond, 5 * time.Minute
	for last := time.Now(); time.Since(last) < limit; time.Sleep(interval) {
		hasExited := isClosed(done)
		if hasExited && commandErr != nil {
			return 0, commandErr
		}
		if ok, _ := responds(); !ok {
			continue
		}

		longest = max(longest, time.Since(last))
		last = time.Now()
		if hasExited {
			return longest, nil
		}
	}
	return 0, errors.New("the site does not respond after the command")
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
