package object

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func rowOnNode(node string) *state.Row {
	return &state.Row{
		Key: state.Key{Kind: KindPod, Namespace: "default", Name: "web"}, UID: "u1", Version: 7,
		Body: fmt.Appendf(nil, `{"metadata":{"labels":{"app":"web"}},"spec":{"nodeName":%q,"containers":[{"name":"c"}]}}`, node),
	}
}

func decodedPod(t *testing.T, row *state.Row) *corev1.Pod {
	t.Helper()
	pod, err := Decode[corev1.Pod](row)
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestDecodeParsesOnceAndReturnsCopies(t *testing.T) {
	row := rowOnNode("n1")
	first := decodedPod(t, row)
	first.Labels["app"] = "changed"
	first.Spec.Containers[0].Name = "changed"
	second := decodedPod(t, row)
	if second.Labels["app"] != "web" || second.Spec.Containers[0].Name != "c" || second.ResourceVersion != "7" {
		t.Errorf("second Decode = %v, want an unmodified copy", second)
	}
	if unsafe.StringData(first.Spec.NodeName) != unsafe.StringData(second.Spec.NodeName) {
		t.Error("the row was parsed twice")
	}
}

func TestDecodeDistinguishesRowsWithSameKeyAndVersion(t *testing.T) {
	for _, want := range []string{"n1", "n2"} {
		if got := decodedPod(t, rowOnNode(want)).Spec.NodeName; got != want {
			t.Errorf("decoded nodeName = %s, want %s", got, want)
		}
	}
}

func TestDecodeRepeatsErrorForCorruptRow(t *testing.T) {
	row := rowOnNode("n1")
	row.Body = row.Body[:20]
	for range 2 {
		if _, err := Decode[corev1.Pod](row); err == nil || !strings.Contains(err.Error(), "decode Pod default/web") {
			t.Errorf("got %v, want an error that names the row", err)
		}
	}
}

func TestUnusedRowsExpire(t *testing.T) {
	used, unused := rowOnNode("n1"), rowOnNode("n2")
	first := sharedPod(t, used)
	decodedPod(t, unused)
	weakRow := weak.Make(unused)

	ExpireDecoded()
	sharedPod(t, used)
	ExpireDecoded()
	runtime.GC()

	if weakRow.Value() != nil {
		t.Error("the unused row is still in memory")
	}
	if sharedPod(t, used) != first {
		t.Error("the used row was parsed again")
	}
}

func TestCacheSizeIsLimited(t *testing.T) {
	var cache decodeCache
	body := make([]byte, maxGeneration/10)
	for range 100 {
		cache.entry(&state.Row{Body: body})
	}

	if kept := len(cache.current) + len(cache.previous); kept > 20 {
		t.Errorf("the cache has %d rows of a tenth of a generation each, want at most 20", kept)
	}
}

func TestDecodeCopiesKindsWithoutGeneratedCode(t *testing.T) {
	row := &state.Row{
		Key:  state.Key{Kind: KindVolumeState, Name: "pv"},
		Body: []byte(`{"metadata":{"name":"pv"},"group":["pv"],"copies":[{"node":"n1"}]}`),
	}
	first, err := Decode[storage.VolumeState](row)
	if err != nil {
		t.Fatal(err)
	}
	first.Group[0] = "changed"
	first.Replicas[0].Node = "changed"

	second, err := Decode[storage.VolumeState](row)
	if err != nil || second.Group[0] != "pv" || second.Replicas[0].Node != "n1" {
		t.Errorf("second Decode = %+v, %v, want an unmodified copy", second, err)
	}
}

func sharedPod(t *testing.T, row *state.Row) *corev1.Pod {
	t.Helper()
	pod, err := Shared[corev1.Pod](row)
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestSharedRejectsAnotherKind(t *testing.T) {
	if node, err := Shared[corev1.Node](rowOnNode("n1")); err == nil {
		t.Errorf("got the Node %v from the row of a Pod", node)
	}
}

func TestModificationOfSharedObjectIsDetected(t *testing.T) {
	row := rowOnNode("n1")
	sharedPod(t, row).Labels["app"] = "changed"

	defer func() {
		if recover() == nil {
			t.Error("the next Decode returned the modified Pod")
		}
	}()
	decodedPod(t, row)
}
