package agenttest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Builds of two formats in one cluster: this one's, and the next.
const (
	old  = agent.DefaultFormat
	next = old + 1
)

// put has an agent of another build take the place of the one that runs.
func (c *Cluster) put(m *Machine, format uint32) {
	c.Kill(m)
	m.format = format
	c.Start(m)
	c.eventually(time.Minute, fmt.Sprintf("%s is back with format %d", m.Name, format), func() string {
		if m.run.crash() != "" {
			return m.run.crash()
		}
		return c.settled()
	})
}

// crash is how an agent ended by itself.
func (l *life) crash() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.crashed {
		return ""
	}
	return text(l.err)
}

// raised lists the machines beside whose data a higher format stands than this
// build's own.
func (c *Cluster) raised() (names []string) {
	for _, m := range c.machines {
		if body, err := os.ReadFile(filepath.Join(m.dir, "format")); err == nil && strings.TrimSpace(string(body)) != strconv.Itoa(old) {
			names = append(names, m.Name+" "+strings.TrimSpace(string(body)))
		}
	}
	return names
}

func (c *Cluster) write(name string) {
	c.user(func(ctx context.Context, p *person) error {
		return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment(name, 2, 1)}))
	})
}

func TestBuildsOfTwoFormatsWorkTogetherUntilAllReadTheNewer(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		unraised := func(when string) {
			time.Sleep(time.Minute)
			if got := c.raised(); got != nil {
				c.fail("%s the format was raised: %v", when, got)
			}
		}
		c.eventually(time.Minute, "three vote", c.settled)
		c.put(c.machines[0], next)
		c.write("one")
		c.put(c.machines[1], next)
		c.write("two")
		unraised("with one old build")
		c.put(c.machines[1], old) // it goes back
		c.write("three")
		c.PowerOff(c.machines[1])
		c.Kill(c.machines[2])
		c.machines[2].format = next
		c.Start(c.machines[2])
		c.write("meanwhile")
		unraised("with an old build that is away")
		c.machines[1].format = next
		c.Start(c.machines[1])
		c.eventually(time.Minute, "the format is raised", func() string {
			if got := c.raised(); strings.Join(got, ",") != strings.ReplaceAll("n1 N,n2 N,n3 N", "N", strconv.Itoa(next)) {
				return fmt.Sprint(got)
			}
			return ""
		})
		c.write("four")
		m := c.machines[2]
		c.Kill(m)
		m.format = old
		c.Start(m)
		c.eventually(time.Minute, "the old build is refused", func() string {
			if end := m.run.crash(); !strings.HasSuffix(end, fmt.Sprintf("has format %d, and this build reads up to %d", next, old)) {
				return "it ended with: " + end
			}
			return ""
		})
		c.put(m, next)
		c.eventually(time.Minute, "all is settled", c.settled)
	})
}
