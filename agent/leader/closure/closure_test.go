package closure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func newCache() *cache.Cache {
	c := cache.New(slog.New(slog.DiscardHandler), time.Now)
	c.Nodes = map[string]*cache.Node{"n1": {}, "n2": {}, "lost": {Ready: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}}
	return c
}

func TestMembers(t *testing.T) {
	for name, tt := range map[string]struct {
		pod                   *cache.Pod
		foreign, listed, want bool
	}{
		"new":                       {pod: &cache.Pod{Node: "n1"}, want: true},
		"outside the project":       {pod: &cache.Pod{Node: "n1"}, foreign: true},
		"finished":                  {pod: &cache.Pod{Node: "n1", Phase: corev1.PodSucceeded}, listed: true},
		"stopping":                  {pod: &cache.Pod{Node: "n1", Deleting: true}, listed: true, want: true},
		"deleted on a lost node":    {pod: &cache.Pod{Node: "lost", Deleting: true}, listed: true},
		"deleted, node is up again": {pod: &cache.Pod{Node: "n1", Deleting: true}},
	} {
		tt.pod.Addr = netip.MustParseAddr("10.64.0.1")
		if !tt.foreign {
			tt.pod.Labels = map[string]string{release.LabelProject: "shop"}
		}
		c := newCache()
		c.ByNamespace["shop"] = cache.Pods{{}: tt.pod}
		closure := &release.Closure{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}
		if tt.listed {
			closure.Members = []string{"10.64.0.1"}
		}

		if got := slices.Contains(members(c, closure), "10.64.0.1"); got != tt.want {
			t.Errorf("%s: is a member: %t, want %t", name, got, tt.want)
		}
	}
}

func TestAwaitNeedsEveryLiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache()
		nodes := Nodes{Term: &controller.Term{Cache: c}, Call: func(_ context.Context, node string, _ *skeinv1.AwaitClosureRequest) error {
			if node == "n1" {
				return nil
			}
			return errors.New("the disk is full")
		}}
		await := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			return nodes.await(ctx, &skeinv1.AwaitClosureRequest{})
		}

		const want = "node n2 did not confirm: the disk is full"
		if got := fmt.Sprint(await()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}

		time.AfterFunc(time.Second, func() {
			c.Lock()
			defer c.Unlock()
			c.Nodes["n2"] = c.Nodes["lost"]
		})
		if err := await(); err != nil {
			t.Errorf("after the loss of n2: %v", err)
		}
	})
}
