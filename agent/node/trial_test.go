package node

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestClosedProjectKeepsItsImagesAndNeedsNoRegistry(t *testing.T) {
	t.Parallel()
	w := newWorld(t, containertest.RunForever)
	n := w.newNode()
	digest := "sha256:" + strings.Repeat("a", 64)
	pod := newPod("web")
	c := &pod.Spec.Containers[0]
	c.ImagePullPolicy = corev1.PullAlways
	pod.Annotations = map[string]string{object.AnnotationImageDigests: fmt.Sprintf("{%q: %q}", c.Image, digest)}
	if got := n.pullPolicy(pod, c); got != corev1.PullAlways {
		t.Errorf("the policy in an open project is %s", got)
	}

	w.putObject(&release.Closure{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: release.ProjectHistory, UID: "c"}, Images: []string{digest}})
	if got := n.pullPolicy(pod, c); got != corev1.PullIfNotPresent {
		t.Errorf("the policy in a closed project is %s", got)
	}
	if used, err := n.imagesInUse(t.Context()); !used[digest] {
		t.Errorf("imagesInUse = %v, %v, want the image of the Closure", used, err)
	}
}
