package storage

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestCheckVolumeSetting(t *testing.T) {
	for key, values := range map[string]struct{ good, bad []string }{
		AnnotationSyncInterval: {good: []string{"10s", "1m30s", "24h"}, bad: []string{"", "9s", "30", "-1m", "25h"}},
		AnnotationCopies:       {good: []string{"0", "1", "2"}, bad: []string{"3", "-1", "01", "one", "+1"}},
		AnnotationOnNodeLoss:   {good: []string{"wait", "copy-after=10m", "copy-after=1h30m"}, bad: []string{"10m", "copy-after=", "copy-after=5s", "copy"}},
		AnnotationBeforeCopy:   {good: []string{"pg_dump -f /backup/all", `["/bin/dump","--all"]`}, bad: []string{" ", "[]", `["a",1]`, "[ -f /x ]"}},
	} {
		for _, v := range values.good {
			if err := CheckVolumeSetting(key, v); err != nil {
				t.Errorf("CheckVolumeSetting(%s, %q) = %v, want nil", key, v, err)
			}
		}
		for _, v := range values.bad {
			if err := CheckVolumeSetting(key, v); err == nil {
				t.Errorf("%s %q was accepted", key, v)
			}
		}
	}
}

func TestParseVolumeSettings(t *testing.T) {
	claim := &corev1.PersistentVolumeClaim{}
	if n := DesiredReplicas(claim); n != 1 {
		t.Errorf("got %d replicas by default, want 1", n)
	}
	claim.Annotations = map[string]string{AnnotationCopies: "0", AnnotationOnNodeLoss: "copy-after=10m"}
	if n := DesiredReplicas(claim); n != 0 {
		t.Errorf("got %d replicas, want 0", n)
	}
	if after, auto := FailoverAfter(claim); after != 10*time.Minute || !auto {
		t.Errorf("FailoverAfter = %v, %v; want 10m0s, true", after, auto)
	}
	if args, err := CopyCommand("dump > /b"); err != nil || !slices.Equal(args, []string{"/bin/sh", "-c", "dump > /b"}) {
		t.Errorf("CopyCommand(shell command) = %q, %v; want it run by /bin/sh -c", args, err)
	}
	if args, err := CopyCommand(` ["dump","a b"]`); err != nil || !slices.Equal(args, []string{"dump", "a b"}) {
		t.Errorf("CopyCommand(JSON array) = %q, %v; want the array's elements", args, err)
	}
}
