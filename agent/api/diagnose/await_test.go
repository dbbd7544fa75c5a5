package diagnose

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/apps"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestFormatDuration(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{2 * time.Minute: "2m", 4999 * time.Millisecond: "5s", time.Hour: "1h", 90 * time.Second: "1m30s"} {
		if got := FormatDuration(d); got != want {
			t.Errorf("FormatDuration(%v) = %s, want %s", d, got, want)
		}
	}
}

func TestReporterShowsFailureOutputOnce(t *testing.T) {
	t.Parallel()
	var lines []string
	reporter := &Reporter{Seen: map[string]bool{}, Send: func(msg *skeinv1.AwaitResponse) error {
		if msg.GetLine() != "" {
			lines = append(lines, msg.GetLine())
		}
		return nil
	}}
	for _, output := range []string{"a\nb\n", "a\nc\n"} {
		err := reporter.Report(podProgress(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{
				Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
				LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", Message: output}},
			}}},
		}))
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := reporter.Report(Progress{Lines: []string{apps.LastOutput("q", "c", []string{"a", "b"})}}); err != nil { // same output from another Pod
		t.Fatal(err)
	}
	want := []string{"pod/p: container c has exited with exit code 1 (Error)", "pod/p: last output of container c:\n  a\n  b"}
	if diff := cmp.Diff(want, lines); diff != "" {
		t.Errorf("lines (-want +got):\n%s", diff)
	}
}
