package storage

import (
	"strings"
	"testing"
	"time"
)

func TestReplicaProblems(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	state := func(claim string, desired int, replicas ...VolumeReplica) *ReplicaStatus {
		return &ReplicaStatus{Claim: claim, Desired: desired, Replicas: replicas}
	}
	fresh := VolumeReplica{Node: "n2", At: now.Add(-5 * time.Minute), Problem: "node n2 cannot be reached"}
	old := VolumeReplica{Node: "n3", At: now.Add(-3 * time.Hour), Problem: "the disk of node n3 is full"}
	every := func(interval, age time.Duration) *ReplicaStatus {
		s := state("default/a", 1, VolumeReplica{Node: "n2", At: now.Add(-age)})
		s.Interval = interval
		return s
	}
	full := VolumeReplica{Node: "n2", At: fresh.At, Problem: "the disk is full", Full: true}
	for name, tt := range map[string]struct {
		all    []*ReplicaStatus
		others int
		want   []string // nil: no message
	}{
		"healthy":                {all: []*ReplicaStatus{state("default/a", 1, fresh), state("default/b", 0)}, others: 2},
		"one of two is recent":   {all: []*ReplicaStatus{state("default/c", 2, fresh, old)}, others: 2},
		"initial replication":    {all: []*ReplicaStatus{state("default/a", 1, VolumeReplica{Node: "n2"})}, others: 1},
		"single node":            {all: []*ReplicaStatus{state("default/a", 1)}},
		"stale replica":          {all: []*ReplicaStatus{state("default/a", 1, old)}, others: 1, want: []string{"default/a (the newest replica is 3h old: the disk of node n3 is full)"}},
		"short interval, recent": {all: []*ReplicaStatus{every(10*time.Second, 90*time.Second)}, others: 1},
		"short interval, stale":  {all: []*ReplicaStatus{every(10*time.Second, 3*time.Minute)}, others: 1, want: []string{"default/a (the newest replica is 3m old)"}},
		"long interval, recent":  {all: []*ReplicaStatus{every(6*time.Hour, 7*time.Hour)}, others: 1},
		"long interval, stale":   {all: []*ReplicaStatus{every(6*time.Hour, 19*time.Hour)}, others: 1, want: []string{"19h old"}},
		"full disk":              {all: []*ReplicaStatus{state("default/a", 1, full)}, others: 1, want: []string{"default/a (the newest replica is 5m old: the disk is full)"}},
		"no eligible node":       {all: []*ReplicaStatus{state("default/a", 1)}, others: 1, want: []string{"default/a (no other node can hold a replica)"}},
		"never replicated":       {all: []*ReplicaStatus{state("default/a", 1, VolumeReplica{Node: "n2", Problem: "it failed"})}, others: 1, want: []string{"default/a (it failed)"}},
		"long list is truncated": {all: []*ReplicaStatus{state("d/a", 1), state("d/b", 1), state("d/c", 1), state("d/d", 1), state("d/e", 1)}, others: 1, want: []string{"d/a", "d/b", "d/c", "and 2 more"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := ReplicaProblems(tt.all, tt.others, now)
			if tt.want == nil && got != "" {
				t.Errorf("ReplicaProblems = %q, want no message", got)
			}
			for _, part := range tt.want {
				if !strings.Contains(got, part) {
					t.Errorf("got %q, want it to contain %q", got, part)
				}
			}
		})
	}
}
