package node

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestPullsNextImagesWhilePodRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		var mu sync.Mutex
		var requests []string
		w.ensure = func(req imagepull.Request) error {
			if req.Reference == "web" {
				return nil
			}
			mu.Lock()
			requests = append(requests, fmt.Sprintf("%s%s", req.Reference, req.Keys))
			mu.Unlock()
			time.Sleep(10 * time.Second)
			if len(req.Keys) == 0 {
				return errors.New("access denied")
			}
			return nil
		}
		defer w.run()()
		w.node.UpdatePodConfig(secretUpdate("login", corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, "key"))
		w.putObject(newPod("a"))
		advance(time.Second)
		before := w.running("a")
		request := func(secrets ...corev1.LocalObjectReference) {
			pod := w.get("a")
			kind.SetJSONAnnotation(pod, core.AnnotationNextImages, core.NextImages{Revision: "two", Images: []core.NextImage{{Image: "next"}}, Secrets: secrets})
			w.putObject(pod)
		}
		want := func(after time.Duration, done bool, severity core.Severity) {
			t.Helper()
			advance(after)
			if got := core.NextPullOf(w.get("a")); got.Done != done || got.Problem.Severity != severity {
				t.Errorf("pull = %+v, want done %t and severity %d", got, done, severity)
			}
		}
		request()
		want(9*time.Second, false, core.NoProblem)
		want(2*time.Second, false, core.Blocked)
		want(12*time.Second, false, core.Fatal)
		request(corev1.LocalObjectReference{Name: "login"})
		want(9*time.Second, false, core.NoProblem)
		want(time.Minute, true, core.NoProblem)
		mu.Lock()
		if want := []string{"next[]", "next[]", "next[key]"}; !slices.Equal(requests, want) {
			t.Errorf("requests = %q, want %q", requests, want)
		}
		mu.Unlock()

		pod := w.get("a")
		pod.Annotations = nil
		w.putObject(pod)
		advance(time.Second)
		pod = w.get("a")
		if slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return core.IsNextImagesCondition(c.Type) }) {
			t.Errorf("conditions after the request was withdrawn = %+v, want none about images", pod.Status.Conditions)
		}
		if got := w.running("a"); len(got) != 1 || got[0].ID != before[0].ID || !core.PodReady(pod) {
			t.Errorf("running containers = %+v, want %+v in a ready Pod", got, before)
		}
	})
}
