package podapi_test

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestEviction(t *testing.T) {
	f := newFixture(t)
	var blocked []string
	var index uint64
	f.Backend.Cfg.Evict = func(_ context.Context, _ state.Key, remove func() (uint64, error)) (_ []string, err error) {
		if blocked == nil {
			index, err = remove()
		}
		return blocked, err
	}
	evict := func(name string, opts *metav1.DeleteOptions) error {
		_, err := f.resources["eviction"].Create(t.Context(), request("default", "web", ""), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: name}, DeleteOptions: opts})
		return err
	}
	stored := func() *corev1.Pod {
		row, _ := f.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: "web"})
		return must(object.Decode[corev1.Pod](row))
	}
	blocked = []string{"a budget"}
	if err := evict("web", nil); !apierrors.IsTooManyRequests(err) || !apierrors.HasStatusCause(err, policyv1.DisruptionBudgetCause) {
		t.Errorf("blocked eviction: %v, want 429 with a budget as its cause", err)
	}
	blocked = nil
	if err := evict("other", nil); !apierrors.IsBadRequest(err) {
		t.Errorf("eviction with another name in its body: %v, want 400", err)
	}
	if err := evict("web", metav1.NewPreconditionDeleteOptions("other")); err == nil {
		t.Error("an eviction with the wrong UID succeeded")
	}
	if err := evict("web", &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}); err != nil || index != 0 || stored().DeletionTimestamp != nil {
		t.Errorf("dry run: error %v, index %d; want no change", err, index)
	}
	if err := evict("web", metav1.NewDeleteOptions(7)); err != nil || index != object.Version(stored()) || *stored().DeletionGracePeriodSeconds != 7 {
		t.Errorf("eviction: error %v, index %d, Pod %+v; want a deletion with a grace period of 7s", err, index, stored().ObjectMeta)
	}
}
