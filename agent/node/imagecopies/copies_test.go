package imagecopies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

var app = object.ImageSpec{Reference: "app:1", Digest: "sha256:index", Manifests: []string{"sha256:amd64", "sha256:arm64"}}

// cluster is a store with the image app, and a running Replicator whose copies take a second.
type cluster struct {
	*Replicator
	t     *testing.T
	store *state.Store

	mu     sync.Mutex
	faults map[string]func(context.Context) error // by target node
	copies int
}

type option func(*corev1.Node)

func holding(n *corev1.Node) {
	n.Status.Images = []corev1.ContainerImage{{Names: append([]string{app.Digest}, app.Manifests...)}}
}

func onePlatform(n *corev1.Node) {
	n.Status.Images = []corev1.ContainerImage{{Names: []string{app.Digest}}}
}

func empty(n *corev1.Node) { n.Status.Images = nil }

func down(n *corev1.Node) { n.Status.Conditions[0].Status = corev1.ConditionFalse }

func zone(name string) option {
	return func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelTopologyZone: name} }
}

func run(t *testing.T, test func(*cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, store: state.New(), faults: map[string]func(context.Context) error{}}
		c.Replicator = NewReplicator(Config{Store: func() *state.Store { return c.store }, Copy: c.copy, Logger: slog.New(slog.DiscardHandler)})
		c.put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(app.Reference), UID: "i"}, Spec: app})
		go c.Run(t.Context())
		test(c)
	})
}

func (c *cluster) copy(ctx context.Context, node string, _ object.ImageSpec, _ []string) error {
	c.mu.Lock()
	c.copies++
	fault := c.faults[node]
	c.mu.Unlock()
	if fault != nil {
		return fault(ctx)
	}
	time.Sleep(time.Second)
	c.node(node, holding)
	return nil
}

func (c *cluster) setFault(node string, fault func(context.Context) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.faults[node] = fault
}

func (c *cluster) apply(op *logv1.Op) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.store.Apply(c.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		c.t.Error(err)
	}
}

func (c *cluster) put(obj object.Object) {
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		c.t.Error(err)
	}
	c.apply(op)
}

// node creates or updates a Node.
func (c *cluster) node(name string, options ...option) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	if row, ok := c.store.Get(object.KeyOf(n)); ok {
		n, _ = object.Decode[corev1.Node](row)
	}
	for _, o := range options {
		o(n)
	}
	c.put(n)
}

func (c *cluster) remove(name string) {
	c.apply(object.Delete(state.Key{Kind: object.KindNode, Name: name}, object.AnyVersion))
}

// want waits 20s, then checks the reachable holders and the problem that Status reports.
func (c *cluster) want(holders, problem string) {
	c.t.Helper()
	time.Sleep(20 * time.Second)
	inv, err := Read(c.store)
	if err != nil {
		c.t.Fatal(err)
	}
	if up, _ := inv.Holders(app); strings.Join(up, " ") != holders {
		c.t.Errorf("holders = %q, want %q", up, holders)
	}
	problems, _, err := c.Status(func(object.ImageSpec) bool { return true })
	if got := strings.Join(problems, "\n"); err != nil || (got == "") != (problem == "") || !strings.Contains(got, problem) {
		c.t.Errorf("Status() = %q, %v; want %q", got, err, problem)
	}
}

func TestReplicatorReplacesLostCopy(t *testing.T) {
	run(t, func(c *cluster) {
		c.node("n1", holding)
		c.want("n1", "")
		c.node("n2", onePlatform)
		c.want("n1 n2", "")
		c.node("n1", empty) // reinstalled under its old name
		c.want("n1 n2", "")
		c.node("n3")
		c.want("n1 n2", "")
		c.node("n1", down)
		c.want("n2 n3", "")
		c.node("n4")
		c.remove("n2")
		c.want("n3 n4", "")
		time.Sleep(24 * time.Hour)
		if c.copies != 4 {
			c.t.Errorf("made %d copies, want 4", c.copies)
		}
	})
}

func TestReplicatorPrefersOtherZone(t *testing.T) {
	run(t, func(c *cluster) {
		c.node("n0", zone("a"), holding)
		for i := 1; i < 9; i++ {
			c.node(fmt.Sprint("n", i), zone("a"))
		}
		c.node("n9", zone("b"))
		c.want("n0 n9", "")
	})
}

func TestFailedCopiesAreReportedAndRetried(t *testing.T) {
	run(t, func(c *cluster) {
		c.node("n0", holding)
		for i := 1; i <= 2*maxAttempts; i++ {
			c.setFault(fmt.Sprint("n", i), func(context.Context) error { return errors.New("disk full") })
			c.node(fmt.Sprint("n", i), zone("b"))
		}
		c.want("n0", "disk full")
		c.node("n1", zone("")) // now the last choice
		time.Sleep(time.Minute)
		c.setFault("n1", nil)
		time.Sleep(3 * maxBackoff)
		c.want("n0 n1", "")
	})
}

func TestCopyAbortsWhenTargetGoesDown(t *testing.T) {
	run(t, func(c *cluster) {
		c.setFault("n2", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		c.node("n1", holding)
		c.node("n2", zone("b"))
		c.node("n3")
		c.want("n1", "")
		c.want("n1", "The image is only on n1. The second copy is not complete yet.")
		c.node("n2", down)
		c.want("n1 n3", "")
	})
}

func TestStatusReportsUnreachableImage(t *testing.T) {
	run(t, func(c *cluster) {
		c.node("n1")
		c.node("n3", holding, down)
		c.want("", "image app:1: The image is only on n3, which is down.")
		c.remove("n3")
		c.want("", "No node has a complete copy")
	})
}

func TestReplicateWaitsForCopy(t *testing.T) {
	run(t, func(c *cluster) {
		c.node("n1") // its status does not list the image yet
		if err := c.Replicate(c.t.Context(), app.Digest, "n1"); err != nil {
			c.t.Errorf("Replicate() with one node = %v, want nil", err)
		}
		c.node("n3", down)
		if err := c.Replicate(c.t.Context(), app.Digest, "n1"); !errors.Is(err, ErrNoCandidate) {
			c.t.Errorf("Replicate() with one ready node = %v, want ErrNoCandidate", err)
		}
		c.node("n2")
		err := c.Replicate(c.t.Context(), app.Digest, "n1")
		inv, _ := Read(c.store)
		if up, _ := inv.Holders(app); err != nil || !slices.Equal(up, []string{"n2"}) {
			c.t.Errorf("Replicate() = %v with a copy on %q, want one on n2", err, up)
		}
	})
}

// All holders decide at the same time whether to delete their copy. Some holders are down, and some
// have lost the image without reporting the loss.
func TestGarbageCollectionLeavesTwoCopies(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		img := object.ImageSpec{Digest: rapid.StringN(1, 4, -1).Draw(t, "digest")}
		inv := &Inventory{}
		intact := map[string]bool{}
		for i := range rapid.IntRange(1, 7).Draw(t, "nodes") {
			n := &Node{Name: fmt.Sprint("n", i), has: map[string]bool{img.Digest: true}}
			n.Up = rapid.IntRange(0, 4).Draw(t, "up") > 0
			n.zone = rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "zone")
			intact[n.Name] = n.Up && rapid.IntRange(0, 4).Draw(t, "intact") > 0
			inv.Nodes = append(inv.Nodes, n)
		}
		before := 0
		after := 0
		zonesBefore := map[string]bool{}
		zonesAfter := map[string]bool{}
		for _, n := range inv.Nodes {
			if !intact[n.Name] {
				continue
			}
			before++
			zonesBefore[n.zone] = true
			if !inv.Surplus(img, n.Name, func(node string) bool { return intact[node] }) {
				after++
				zonesAfter[n.zone] = true
			}
		}
		if after < min(before, Desired) || after > Desired+1 || len(zonesAfter) < min(len(zonesBefore), Desired) {
			t.Fatalf("garbage collection reduced %d copies in %d zones to %d copies in %d zones, want two or "+
				"three copies in two zones where possible", before, len(zonesBefore), after, len(zonesAfter))
		}
	})
}
