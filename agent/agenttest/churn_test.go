package agenttest

import (
	"bytes"
	"context"
	"fmt"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// goroutines counts the process's goroutines by the function that created them.
func goroutines() map[string]int {
	var text bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&text, 2) // a bytes.Buffer never fails
	count := map[string]int{}
	for _, stack := range strings.Split(text.String(), "\n\n") {
		_, creator, _ := strings.Cut(stack, "\ncreated by ")
		creator, _, _ = strings.Cut(creator, " in goroutine")
		count[creator]++
	}
	return count
}

// TestNoGoroutineLeakAfterChurn creates and deletes Pods, abandons calls and streams, and kills an
// agent. It counts the goroutines of the whole process, so it must not be parallel.
func TestNoGoroutineLeakAfterChurn(t *testing.T) {
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		round := func(number int) {
			name := fmt.Sprintf("churn-%d", number)
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment(name, 12, 1)}))
			})
			for i := range 10 {
				p := c.newClient(i, c.machines[i%3])
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+i)*20*time.Millisecond)
				if stream, err := p.Watch(ctx, &skeinv1.GetRequest{Kind: "pod"}); err == nil {
					for err == nil {
						_, err = stream.Receive()
					}
					_ = stream.Close() // already canceled
				}
				cancel()
				p.close()
			}
			c.eventually(time.Minute, "all Pods are running", c.settled)
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "deployment", Namespace: "default", Name: name}}, GraceSeconds: -1}))
			})
			c.Kill(c.machines[1])
			c.Start(c.machines[1])
			c.eventually(time.Minute, "the cluster is healthy", c.settled)
			time.Sleep(5 * time.Minute) // let idle timeouts expire
		}
		round(0) // warm up lazily started goroutines
		before := goroutines()
		for i := range 5 {
			round(1 + i)
		}
		for creator, n := range goroutines() {
			if n > before[creator]+2 { // a connection may just have been opened
				c.fail("got %d goroutines created by %s, had %d before", n, creator, before[creator])
			}
		}
	})
}
