package agenttest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// inCluster runs test in virtual time on a cluster of the given size.
func inCluster(t *testing.T, size int, test func(c *Cluster)) {
	t.Helper()
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, size)
		if len(c.failed()) == 0 {
			test(c)
		}
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
		if t.Failed() {
			saveTrace(t, strings.ReplaceAll(t.Name(), "/", "-")+".trace", c.trace)
		}
	})
}

// skipIfShort skips a test of a whole cluster. With -short, only the shortened simulation starts a
// cluster.
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("a whole cluster is too slow for -short")
	}
}

// callAPI calls do with an API client until do succeeds.
func (c *Cluster) callAPI(do func(context.Context, *apiClient) error) {
	c.eventually(time.Minute, "the request succeeds", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		return errorText(do(ctx, p))
	})
}
