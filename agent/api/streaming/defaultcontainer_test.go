package streaming_test

import (
	"context"
	"io"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/release"
)

// namingPods runs commands that print the name of their container.
type namingPods struct{ backend.Pods }

func (namingPods) PodExec(_ context.Context, req backend.ExecRequest) (int, error) {
	_, err := io.WriteString(req.Stdout, req.Container)
	return 0, err
}

func TestExecRunsInTheServiceThatNamesThePod(t *testing.T) {
	client := corev1.Container{Name: "client"}
	sidecar := corev1.Container{Name: "vpn", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}
	compose := map[string]string{release.LabelProject: "default", release.LabelService: "vpn"}

	for name, tt := range map[string]struct {
		labels map[string]string
		spec   corev1.PodSpec
		want   string
	}{
		"second container": {compose, corev1.PodSpec{Containers: []corev1.Container{client, {Name: "vpn"}}}, "vpn"},
		"sidecar":          {compose, corev1.PodSpec{InitContainers: []corev1.Container{sidecar}, Containers: []corev1.Container{client}}, "vpn"},
		"no project":       {map[string]string{release.LabelService: "vpn"}, corev1.PodSpec{Containers: []corev1.Container{client, {Name: "vpn"}}}, "client"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			w.Server.Cfg.Pods = namingPods{}
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "vpn-1", Namespace: "default", UID: "u", Labels: tt.labels}, Spec: tt.spec}
			pod.Spec.NodeName = "n1"
			w.Put(pod)

			resp, err := w.Exec(t.Context(), w.Root, "vpn-1").Receive()
			if got := string(resp.GetStdout()); got != tt.want {
				t.Errorf("the command ran in %q (%v), want %q", got, err, tt.want)
			}
		})
	}
}
