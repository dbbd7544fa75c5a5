package dashboard

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
)

func TestPhase(t *testing.T) {
	t.Parallel()
	job := func(condition batchv1.JobConditionType) object.Object {
		return &batchv1.Job{Status: batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: condition, Status: corev1.ConditionTrue}}}}
	}
	daemons := &appsv1.DaemonSet{Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 1}}
	for _, c := range []struct {
		obj            object.Object
		revision, want string
	}{
		{&batchv1.Job{}, "", "Running"},
		{job(batchv1.JobComplete), "", "Complete"},
		{job(batchv1.JobFailed), "", "Failed"},
		{&batchv1.Job{Spec: batchv1.JobSpec{Suspend: new(true)}}, "", "Suspended"},
		{&batchv1.CronJob{}, "", "Scheduled"},
		{&batchv1.CronJob{Spec: batchv1.CronJobSpec{Suspend: new(true)}}, "", "Suspended"},
		{daemons, "old", "Updating"},
		{daemons, "new", "Starting"},
	} {
		object.KindOf(c.obj).Default(c.obj)
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{appsv1.ControllerRevisionHashLabelKey: c.revision}}}
		a := &application{Desired: 1, obj: c.obj, pods: []*corev1.Pod{pod}, revisionName: "new"}
		if got, _ := a.phase(); got != c.want {
			t.Errorf("phase of %T = %s, want %s", c.obj, got, c.want)
		}
	}
}
