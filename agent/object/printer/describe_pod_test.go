package printer

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/quota"
)

func TestDescribeContainerLifecycle(t *testing.T) {
	p := parseWhole(t)
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: corev1.ContainerState{
		Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error", Message: "no disk\n\x1b[2Jleft"},
	}}}
	d := &description{}
	if err := d.pod(p); err != nil {
		t.Fatal(err)
	}
	text := d.page.String()
	for _, want := range []string{
		"Init containers", "side", "as a sidecar", "sleep 1s", "Never; Restart if its exit code is in [42 43]",
		"read from /var/why", "the end of the log", "GET / on port 80", "exec bye", "SIGQUIT", "container app has exited once, most recently with exit code 3 (Error)",
		"exited: Error, exit code 3", // no finish time
	} {
		if !strings.Contains(text, want) {
			t.Errorf("output does not contain %q:\n%s", want, text)
		}
	}
}

func TestDescribePodOwner(t *testing.T) {
	yes := true
	for _, owner := range []string{"StatefulSet", "DaemonSet", "Job", "ReplicaSet"} {
		d := &description{}
		err := d.pod(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db-0", OwnerReferences: []metav1.OwnerReference{{Kind: owner, Name: "db", Controller: &yes}}}})
		if text := d.page.String(); err != nil || !strings.Contains(text, owner+"/db\n") {
			t.Errorf("error %v; output does not contain %s/db:\n%s", err, owner, text)
		}
	}
}

func TestDescribeNamesLimitRange(t *testing.T) {
	p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Resources: corev1.ResourceRequirements{
		Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")},
	}}}}}
	quota.SetLimits(p, []*corev1.LimitRange{parseOne(t, objecttest.LimitRange).Object.(*corev1.LimitRange)})
	d := &description{}
	if err := d.pod(p); err != nil {
		t.Fatal(err)
	}
	text := d.page.String()
	for _, want := range []string{"cpu 100m (from limitrange/team), memory 1Gi\n", "cpu 500m (from limitrange/team), memory 1Gi (from limitrange/team)\n"} {
		if !strings.Contains(text, want) {
			t.Errorf("output does not contain %q:\n%s", want, text)
		}
	}
}

func TestDescribeTolerations(t *testing.T) {
	seconds := int64(300)
	for _, test := range []struct {
		list []corev1.Toleration
		want string
	}{
		{nil, "Tolerations: <none>"},
		{[]corev1.Toleration{{Operator: corev1.TolerationOpExists}}, "Tolerations: op=Exists"},
		{[]corev1.Toleration{
			{Key: "team", Value: "data", Effect: corev1.TaintEffectNoExecute, TolerationSeconds: &seconds},
			{Key: "gpu", Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoSchedule},
			{Key: "disk", Operator: corev1.TolerationOpEqual, Value: "ssd"},
		}, "Tolerations: disk=ssd gpu:NoSchedule op=Exists team=data:NoExecute for 300s"},
	} {
		d := &description{}
		d.podSpec(&corev1.PodSpec{Tolerations: test.list}, nil)
		if text := strings.Join(strings.Fields(d.page.String()), " "); !strings.Contains(text, test.want+" Containers") {
			t.Errorf("output does not contain %q:\n%s", test.want, text)
		}
	}
}
