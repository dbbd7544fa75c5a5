package object

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

	corev1 "k8s.io/api/core/v1"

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
	defer runtime.KeepAlive(recent.entry(row))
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
	var held []*decoded
	for i := range 2 * len(recent.slots) { // more rows than slots, so that some rows share a slot
		want := fmt.Sprint("n", i)
		row := rowOnNode(want)
		held = append(held, recent.entry(row))
		if got := decodedPod(t, row).Spec.NodeName; got != want {
			t.Fatalf("decoded nodeName = %s, want %s", got, want)
		}
	}
	runtime.KeepAlive(held)
}

func TestDecodeRepeatsErrorForCorruptRow(t *testing.T) {
	row := rowOnNode("n1")
	row.Body = row.Body[:20]
	defer runtime.KeepAlive(recent.entry(row))
	for range 2 {
		if _, err := Decode[corev1.Pod](row); err == nil || !strings.Contains(err.Error(), "decode Pod default/web") {
			t.Errorf("got %v, want an error that names the row", err)
		}
	}
}

func TestDecodeDoesNotRetainRows(t *testing.T) {
	row := rowOnNode("n1")
	decodedPod(t, row)
	weakRow := weak.Make(row)
	runtime.GC()
	if weakRow.Value() != nil {
		t.Error("the row is still in memory")
	}
}
