package object

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestNamespaceImageNames(t *testing.T) {
	t.Parallel()
	for _, ref := range []string{"web:1", "team/web:1", "ghcr.io/team/web:V1", "localhost:5000/web:1", "a__1:1", "web:1@sha256:" + strings.Repeat("a", 64)} {
		stored := NamespaceImage("shop", ref)
		if err := podspec.ValidImage(stored); err != nil || podspec.FamiliarImage(stored) != stored {
			t.Errorf("NamespaceImage(%q) = %q, which is not a familiar reference: %v", ref, stored, err)
		}
		if namespace, name := SplitImage(NamespaceImage("other", stored)); namespace != "shop" || name != ref {
			t.Errorf("SplitImage(%q) = %q, %q; want shop, %q", stored, namespace, name, ref)
		}
		if namespace, name := SplitImage(ref); namespace != "" || name != ref {
			t.Errorf("SplitImage(%q) = %q, %q; want no namespace", ref, namespace, name)
		}
	}
}

func TestResolveImage(t *testing.T) {
	t.Parallel()
	digest := func(s string) string { return "sha256:" + strings.Repeat(s, 64) }
	own := func(ref string) string { return NamespaceImage("shop", ref) }
	txn := &logv1.Txn{}
	record := func(name, ref, digit string) {
		op, err := Put(&Image{ObjectMeta: metav1.ObjectMeta{Name: ImageName(name), UID: "i"}, Spec: ImageSpec{Reference: ref, Digest: digest(digit)}}, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	for ref, digit := range map[string]string{"nginx:latest": "1", own("nginx:latest"): "2", own("gone:1@" + digest("3")): "3"} {
		record(ref, ref, digit)
	}
	record(own("db:1"), NamespaceImage("other", "db:1"), "4") // as after a collision of object names
	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ namespace, ref, digest, want string }{
		{"shop", "docker.io/library/nginx", "", own("nginx:latest")},
		{"shop", "nginx", digest("2"), own("nginx:latest")},
		{"shop", "nginx", digest("9"), own("nginx:latest")},
		{"shop", "nginx", digest("1"), "nginx:latest"},
		{"shop", "gone:1", digest("3"), own("gone:1")},
		{"shop", "gone:1", "", "gone:1"},
		{"shop", "db:1", "", "db:1"},
		{"other", "nginx", "", "nginx:latest"},
		{"other", "nginx", digest("2"), "nginx:latest"},
		{"", "nginx", "", "nginx:latest"},
	} {
		if got := ResolveImage(store, tt.namespace, tt.ref, tt.digest); got != tt.want {
			t.Errorf("ResolveImage(%q, %q, %.9q) = %q, want %q", tt.namespace, tt.ref, tt.digest, got, tt.want)
		}
	}
}
