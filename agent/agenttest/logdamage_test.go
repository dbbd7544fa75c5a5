package agenttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/consensus/logcheck"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fencedWithSecret needs a lease and a Secret to start.
const fencedWithSecret = `apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {password: s3cret}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
      annotations: {skein.dev/when-isolated: stop}
    spec:
      containers:
      - name: main
        image: program:v1
        env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
`

// onRealStores runs a test on a cluster whose Raft stores are files, and which runs fencedWithSecret.
func onRealStores(t *testing.T, size int, test func(*testing.T, *Cluster)) {
	t.Helper()
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := emptyCluster(t, 1)
		root := t.TempDir()
		for i := range size {
			c.add(uint64(1+i), root).realStores = true
		}
		c.form(size)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(fencedWithSecret)}))
		})
		if c.eventually(time.Minute, "the cluster has settled", c.settled) {
			time.Sleep(30 * time.Second) // the nodes save their state
			test(t, c)
		}
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
	})
}

// cutPower powers machines off, and waits until the other nodes have noticed.
func (c *Cluster) cutPower(machines ...*Machine) {
	for _, m := range machines {
		c.PowerOff(m)
	}
	time.Sleep(20 * time.Second)
}

// zeroLogBlock zeroes the second block of a machine's Raft log.
func zeroLogBlock(t *testing.T, m *Machine) { zeroLogBlockIn(t, m.dir) }

func zeroLogBlockIn(t *testing.T, dataDir string) {
	paths, _ := filepath.Glob(filepath.Join(dataDir, bootstrap.RaftDir, "log", "*.wal"))
	file, err := os.OpenFile(paths[0], os.O_WRONLY, 0)
	if err == nil {
		defer file.Close()
		_, err = file.WriteAt(make([]byte, 4096), 4096)
	}
	if err != nil {
		t.Error(err)
	}
}

func raftFiles(m *Machine) map[string][]byte {
	files := map[string][]byte{}
	paths, _ := filepath.Glob(filepath.Join(m.dir, bootstrap.RaftDir, "*", "*"))
	for _, path := range paths {
		files[path], _ = os.ReadFile(path)
	}
	return files
}

// rootStatusHas returns a condition: the status that root gets on a machine contains all texts.
func rootStatusHas(m *Machine, texts ...string) func() string {
	return func() string {
		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return m.host.Dial(ctx, netip.AddrPortFrom(m.addr.Addr(), socketPort))
		}
		defer transport.CloseIdleConnections()
		root := skeinv1connect.NewClusterServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://skein")))

		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		res, err := root.Status(ctx, &skeinv1.StatusRequest{})
		if err != nil {
			return err.Error()
		}
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(res.GetText(), text) }) {
			return res.GetText()
		}
		return ""
	}
}

func TestSingleServerRunsPodsWithDamagedLog(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*testing.T, *Machine){
		"zeroed block":      zeroLogBlock,
		"deleted directory": func(_ *testing.T, m *Machine) { os.RemoveAll(filepath.Join(m.dir, bootstrap.RaftDir)) },
	} {
		t.Run(name, func(t *testing.T) {
			onRealStores(t, 1, func(t *testing.T, c *Cluster) {
				m := c.machines[0]
				c.cutPower(m)
				damage(t, m)
				c.Start(m)
				before := raftFiles(m)
				starts := m.starts

				c.eventually(time.Minute, "status names the damage", rootStatusHas(m, "the Raft log of node n1 is damaged", "skeind recover"))
				time.Sleep(3 * lease.Kill)
				c.restartFailedAgents()
				if n := m.activePods("db"); n != 1 || m.starts != starts {
					c.fail("got %d running Pods and %d restarts of the agent, want 1 and 0", n, m.starts-starts)
				}
				if !maps.EqualFunc(before, raftFiles(m), bytes.Equal) {
					c.fail("the damaged files were changed")
				}
			})
		})
	}
}

func TestSecondNodeNamesDamagedLogOfOnlyVoter(t *testing.T) {
	t.Parallel()
	onRealStores(t, 2, func(t *testing.T, c *Cluster) {
		voter := c.leader()
		c.cutPower(voter)
		zeroLogBlock(t, voter)
		c.Start(voter)

		for _, m := range c.machines {
			c.eventually(time.Minute, "status on "+m.Name+" names the damage", rootStatusHas(m, "the Raft log of node n1 is damaged", "skeind recover"))
		}
		for _, m := range c.machines {
			if m.activePods("db") > 0 {
				c.fail("%s runs a fenced Pod without a leader", m.Name)
			}
		}
	})
}

// n1 has created the cluster, so it is the only voter at the start of the log that it receives again.
func TestDamagedVoterWaitsForQuorumAndIsRepaired(t *testing.T) {
	t.Parallel()
	onRealStores(t, 3, func(t *testing.T, c *Cluster) {
		damaged, intact, absent := c.machines[0], c.machines[1], c.machines[2]
		c.cutPower(damaged, absent)
		zeroLogBlock(t, damaged)
		c.Start(damaged)
		before := raftFiles(damaged)

		for _, m := range []*Machine{damaged, intact} {
			c.eventually(time.Minute, "status on "+m.Name+" names the damage", rootStatusHas(m, "the Raft log of node n1 is damaged", "skeind recover"))
		}
		time.Sleep(time.Minute)
		if leader := c.leader(); leader != nil {
			c.fail("%s was elected with the vote of a damaged node", leader.Name)
		}
		if !maps.EqualFunc(before, raftFiles(damaged), bytes.Equal) {
			c.fail("the damaged files were changed without a quorum")
		}

		c.Start(absent)
		c.eventually(2*time.Minute, "the node is a voter again", func() string {
			c.restartFailedAgents()
			return rootStatusHas(intact, "n1, n2, n3 (tolerates the loss of 1 node)", "node n1 at", "the Raft log was damaged")()
		})
		c.eventually(time.Minute, "the cluster has settled", c.settled)
		c.eventually(time.Minute, "the stores agree", c.storesAgree)
		if kept, _ := filepath.Glob(filepath.Join(damaged.dir, bootstrap.RaftDir, "damaged-*", "log", "*.wal")); len(kept) != 1 {
			c.fail("got the kept segments %q, want one", kept)
		}

		// The repaired node must count again.
		c.cutPower(intact)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment("web", 1, 1)}))
		})
		events := fmt.Sprint(c.list("events"))
		for _, reason := range []string{"RaftLogDamaged", "RaftLogRepaired"} {
			if !strings.Contains(events, reason) {
				c.fail("no Event has the reason %s", reason)
			}
		}
	})
}

func checkLog(t *testing.T, dataDir string, evidence logcheck.Evidence) *logcheck.Report {
	t.Helper()
	report, err := logcheck.Check(filepath.Join(dataDir, bootstrap.RaftDir), evidence)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestReleasedLogsRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	for _, r := range []release{release4, release11, release12, release13, release14, release15, release16} {
		t.Run(string(r), func(t *testing.T) {
			root := t.TempDir()
			r.unpack(t, root)
			nodes, _ := filepath.Glob(filepath.Join(root, "n?"))
			for _, dir := range nodes {
				id, err := identity.Load(bootstrap.IdentityDir(dir))
				if err != nil {
					t.Fatal(err)
				}
				report := checkLog(t, dir, bootstrap.LogEvidence(dir, id, identity.Generation{}))
				if len(report.Findings)+len(report.Warnings) > 0 {
					t.Errorf("%s: %q %q", id.Name(), report.Findings, report.Warnings)
				}
			}

			dir := filepath.Join(root, "n1")
			evidence := logcheck.Evidence{Name: "n1", Existed: true}
			zeroLogBlockIn(t, dir)
			damaged := checkLog(t, dir, evidence)
			if len(damaged.Findings) == 0 {
				t.Fatal("a zeroed block was not found")
			}

			continueAtDamage(t, dir, damaged.Tail.Last.Term+1)
			report := checkLog(t, dir, evidence)
			if stale := report.Tail.Used - report.Tail.End; len(report.Findings) > 0 || stale < 4096 {
				t.Errorf("with %d stale bytes: got findings %q, want many bytes and no finding", stale, report.Findings)
			}
		})
	}
}

// continueAtDamage appends an entry with the log's library alone, which overwrites the first damaged
// write as the releases do.
func continueAtDamage(t *testing.T, dataDir string, term uint64) {
	t.Helper()
	log, err := wal.Open(filepath.Join(dataDir, bootstrap.RaftDir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	last, err := log.LastIndex()
	err = errors.Join(err, log.SetUint64([]byte(logcheck.KeyTerm), term), log.StoreLog(&raft.Log{Index: last + 1, Term: term, Type: raft.LogNoop}))
	if err != nil {
		t.Fatal(err)
	}
}
