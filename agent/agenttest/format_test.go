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
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Stored formats of the current build and of a future one.
const (
	oldFormat  = agent.DefaultFormat
	nextFormat = oldFormat + 1
)

// restartWithFormat replaces a machine's agent with a build that supports the given format.
func (c *Cluster) restartWithFormat(m *Machine, format uint32) {
	c.Kill(m)
	m.format = format
	c.Start(m)
	c.eventually(time.Minute, fmt.Sprintf("%s has restarted with format %d", m.Name, format), func() string {
		if m.proc.crashError() != "" {
			return m.proc.crashError()
		}
		return c.settled()
	})
}

// crashError returns the error with which the agent exited, or "" if it has not crashed.
func (proc *process) crashError() string {
	proc.mu.Lock()
	defer proc.mu.Unlock()
	if !proc.crashed {
		return ""
	}
	return errorText(proc.err)
}

// raisedFormats returns the name and format of each machine whose data directory does not have this
// build's format.
func (c *Cluster) raisedFormats() (names []string) {
	for _, m := range c.machines {
		if body, err := os.ReadFile(filepath.Join(m.dir, "format")); err == nil && strings.TrimSpace(string(body)) != strconv.Itoa(oldFormat) {
			names = append(names, m.Name+" "+strings.TrimSpace(string(body)))
		}
	}
	return names
}

func (c *Cluster) write(name string) {
	c.callAPI(func(ctx context.Context, p *apiClient) error {
		return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment(name, 2, 1)}))
	})
}

func TestNewClusterRecordsItsInitialFormat(t *testing.T) {
	t.Parallel()
	inCluster(t, 1, func(c *Cluster) {
		c.restartWithFormat(c.machines[0], nextFormat)
		time.Sleep(time.Minute)
		if got := bootstrap.InitialFormat(c.machines[0].proc.current().Replica().Store()); got != oldFormat || c.raisedFormats() == nil {
			c.fail("initial format after an upgrade to %v: got %d, want %d", c.raisedFormats(), got, oldFormat)
		}
	})
}

func TestFormatIsRaisedAfterAllNodesUpgrade(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		checkNotRaised := func(when string) {
			time.Sleep(time.Minute)
			if got := c.raisedFormats(); got != nil {
				c.fail("the format was raised %s: %v", when, got)
			}
		}
		c.eventually(time.Minute, "there are three voters", c.settled)
		c.restartWithFormat(c.machines[0], nextFormat)
		c.write("one")
		c.restartWithFormat(c.machines[1], nextFormat)
		c.write("two")
		checkNotRaised("with one old build")
		c.restartWithFormat(c.machines[1], oldFormat) // downgrade
		c.write("three")
		c.PowerOff(c.machines[1])
		c.Kill(c.machines[2])
		c.machines[2].format = nextFormat
		c.Start(c.machines[2])
		c.write("meanwhile")
		checkNotRaised("with an old build that is down")
		c.machines[1].format = nextFormat
		c.Start(c.machines[1])
		c.eventually(time.Minute, "the format is raised", func() string {
			if got := c.raisedFormats(); strings.Join(got, ",") != strings.ReplaceAll("n1 N,n2 N,n3 N", "N", strconv.Itoa(nextFormat)) {
				return fmt.Sprint(got)
			}
			return ""
		})
		c.write("four")
		m := c.machines[2]
		c.Kill(m)
		m.format = oldFormat
		c.Start(m)
		c.eventually(time.Minute, "the old build refuses to start", func() string {
			if exitErr := m.proc.crashError(); !strings.HasSuffix(exitErr, fmt.Sprintf("has format %d, but this build supports only up to format %d", nextFormat, oldFormat)) {
				return "got exit error: " + exitErr
			}
			return ""
		})
		c.restartWithFormat(m, nextFormat)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}
