package monitor

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
)

var opened = time.Date(2026, 1, 1, 3, 0, 0, 0, time.UTC)

// logOf returns the log of a container that had restarted five times in its trial, and then exits
// every 30 seconds.
func logOf(reasons ...string) (*crashLog, time.Time) {
	pod := &corev1.Pod{Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "web", RestartCount: 5}}}}
	c := &pod.Status.ContainerStatuses[0]
	c.State.Running = &corev1.ContainerStateRunning{}
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Reason: "Error"}

	now := opened
	log := newCrashLog(&release.Release{Ended: opened}, now)
	log.observe([]*corev1.Pod{pod}, now)
	for _, reason := range reasons {
		now = now.Add(30 * time.Second)
		c.State.Running = nil
		c.LastTerminationState.Terminated.Reason = reason
		log.observe([]*corev1.Pod{pod}, now)

		c.State.Running = &corev1.ContainerStateRunning{}
		c.RestartCount++
		log.observe([]*corev1.Pod{pod}, now)
	}
	return log, now
}

func TestRepeatedCrashes(t *testing.T) {
	for name, tt := range map[string]struct {
		exits    []string
		symptoms int
	}{
		"three crashes":           {[]string{"Error", "OOMKilled", "Error"}, 1},
		"two crashes":             {[]string{"Error", "Error"}, 0},
		"a worker that exits":     {[]string{"Completed", "Completed", "Completed"}, 0},
		"a start after a reboot":  {[]string{"Unknown", "Error", "Error", "Error"}, 0},
		"crashes that outlast it": {[]string{"Unknown", "Error", "Error", "Error", "Error", "Error", "Error"}, 1},
	} {
		log, now := logOf(tt.exits...)
		if got := log.symptoms(now); len(got) != tt.symptoms {
			t.Errorf("%s: got %+v, want %d symptoms", name, got, tt.symptoms)
		}
	}
}

func TestOnlyKnownAndContinuingCrashesOutlastTheDay(t *testing.T) {
	log, now := logOf("Error", "Error", "Error")
	known := log.symptoms(now)

	if got := ongoing(known, log.symptoms(now)); len(got) != 1 {
		t.Errorf("got %+v, want the known symptom", got)
	}
	if got := ongoing(nil, log.symptoms(now)); len(got) > 0 {
		t.Errorf("got the new symptoms %+v", got)
	}
	if got := ongoing(known, log.symptoms(now.Add(quietTime))); len(got) > 0 {
		t.Errorf("got the quiet symptoms %+v", got)
	}
}

func TestPageMustKeepFailing(t *testing.T) {
	log := pageLog{}
	for i, reason := range []string{"503", "503", "", "500", "500", "500", ""} {
		failures := map[string]string{}
		if reason != "" {
			failures["web"] = reason
		}

		log.observe(failures, opened.Add(time.Duration(i)*sampleInterval))
		if got := log.symptoms(); (len(got) > 0) != (i == 5) {
			t.Errorf("sample %d has the symptoms %+v", i, got)
		}
	}
}
