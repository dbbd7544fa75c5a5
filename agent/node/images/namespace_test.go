package images

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestOnlyItsNamespaceGetsAnOwnImage(t *testing.T) {
	t.Parallel()
	public := "sha256:" + strings.Repeat("a", 64)
	pushed := "sha256:" + strings.Repeat("b", 64)
	own := object.NamespaceImage("shop", "nginx:latest")
	op, err := object.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(own), UID: "i"}, Spec: object.ImageSpec{Reference: own, Digest: pushed}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	rows := state.New()
	if err := rows.Apply(1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}
	i := &Images{
		cfg: Config{Replica: consensus.NewReplica(consensus.ReplicaConfig{Store: rows}), Now: time.Now},
		log: slog.New(slog.DiscardHandler), store: &fakeStore{names: map[string]string{"nginx:latest": public, own: pushed}},
	}
	for namespace, want := range map[string]string{"shop": pushed, "bank": public, "": public} {
		got, err := i.Ensure(t.Context(), imagepull.Request{Reference: "nginx", Namespace: namespace, Policy: corev1.PullIfNotPresent})
		if got != want || err != nil {
			t.Errorf("Ensure() in namespace %q = %.9s, %v; want %.9s", namespace, got, err, want)
		}
	}
}
