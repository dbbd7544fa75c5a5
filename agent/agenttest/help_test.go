package agenttest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// inCluster tests something on as many machines, in virtual time.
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
	})
}

// skipIfShort skips a test of a whole cluster. With -short only the shortened seed runs one.
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("a whole cluster is too slow for -short")
	}
}

// user does one thing as a person.
func (c *Cluster) user(do func(context.Context, *person) error) {
	c.eventually(time.Minute, "a user is served", func() string {
		p := c.person(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callPatience)
		defer cancel()
		return text(do(ctx, p))
	})
}
