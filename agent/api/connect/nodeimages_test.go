package connect_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// imageOnlyOnN2 returns a cluster of two nodes: the leader n1, and n2, which has the only copy of
// app:1.
func imageOnlyOnN2(t *testing.T, n2Ready corev1.ConditionStatus) *apitest.World {
	w := apitest.New(t)
	w.Put(&object.Image{
		ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("app:1"), UID: "i"},
		Spec:       object.ImageSpec{Reference: "app:1", Digest: "sha256:1"},
	})
	for name, ready := range map[string]corev1.ConditionStatus{"n1": corev1.ConditionTrue, "n2": n2Ready} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
		if name == "n2" {
			n.Status.Images = []corev1.ContainerImage{{Names: []string{"sha256:1"}}}
		}
		w.Put(n)
	}
	return w
}

func TestRemoveNodeCopiesItsImagesFirst(t *testing.T) {
	w := imageOnlyOnN2(t, corev1.ConditionTrue)
	if _, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2"}); err != nil || !slices.Equal(w.Images.Copied, []string{"app:1"}) {
		t.Errorf("RemoveNode() = %v after copying %q, want app:1 copied", err, w.Images.Copied)
	}
}

func TestRemoveNodeDoesNotLoseImageSilently(t *testing.T) {
	w := imageOnlyOnN2(t, corev1.ConditionFalse)
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil || !strings.Contains(status.GetText(), "The image is only on n2, which is down.") {
		t.Errorf("Status() = %q, %v; want the image reported", status.GetText(), err)
	}
	_, err = w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2"})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
	res, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
	if err != nil || !strings.Contains(res.GetMessage(), "app:1") {
		t.Errorf("RemoveNode() with force = %q, %v; want the image named", res.GetMessage(), err)
	}
}

func TestDrainWarnsAboutUncopiedImage(t *testing.T) {
	w := imageOnlyOnN2(t, corev1.ConditionTrue)
	w.Images.CopyErr = errors.New("disk full")
	stream, err := w.Root.Drain(t.Context(), &skeinv1.DrainRequest{Node: "n2"})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	var lines []string
	for msg, err := stream.Receive(); err == nil; msg, err = stream.Receive() {
		lines = append(lines, msg.GetLine())
	}
	if want := "warning: node n2 has the only copy of pushed images: app:1 (copy to n1: disk full)"; !slices.Contains(lines, want) {
		t.Errorf("Drain printed %q, want %q", lines, want)
	}
}
