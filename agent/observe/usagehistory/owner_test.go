package usagehistory

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestOwnerOf(t *testing.T) {
	t.Parallel()
	for want, owners := range map[string][]metav1.OwnerReference{
		"pod":          nil,
		"set":          {object.ControllerRef(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db", UID: "set"}})},
		"shop/my-web-": {object.ControllerRef(&object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "my-web-8wsj2tgxhz", UID: "revision"}})},
	} {
		op, err := object.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", UID: "pod", OwnerReferences: owners}}, object.AnyVersion)
		if err != nil {
			t.Fatal(err)
		}
		if got := OwnerOf(state.RowOf(op.GetPut())); got != want {
			t.Errorf("got owner %q, want %q", got, want)
		}
	}
}
