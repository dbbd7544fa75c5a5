package holds

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

func project(state release.HoldState, hasData bool) *recovery.ProjectState {
	d := &appsv1.Deployment{}
	if hasData {
		spec := &d.Spec.Template.Spec
		spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}}}}
		spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "data"}}}}
	}

	h := &release.History{Releases: []release.Release{{Number: 4}}, Hold: &release.Hold{State: state, StateAt: time.Now()}}
	return &recovery.ProjectState{History: h, Workloads: []object.Object{d}}
}

func TestDecide(t *testing.T) {
	const runs release.HoldState = ""
	known := volumename.Runs{{Service: "db", Release: 4}}
	lost := volumename.Runs{{Service: "db", Release: 5}}
	n2 := []string{"n2"}

	for _, tt := range []struct {
		name    string
		from    release.HoldState
		hasData bool
		seen    observation
		want    release.HoldState
	}{
		{"current", release.HoldChecking, true, observation{runs: known}, runs},
		{"a node has yet to report", release.HoldChecking, true, observation{runs: known, awaited: n2}, release.HoldChecking},
		{"a node is lost", release.HoldChecking, true, observation{runs: known, absent: n2}, release.HoldUnproven},
		{"that node returns", release.HoldUnproven, true, observation{runs: known}, runs},
		{"it has a later release", release.HoldUnproven, true, observation{runs: lost}, release.HoldStopped},
		{"no record", release.HoldChecking, true, observation{}, release.HoldUnproven},
		{"later release", release.HoldChecking, true, observation{runs: lost, awaited: n2}, release.HoldStopped},
		{"lost restore", release.HoldChecking, true, observation{runs: known, unknownVolume: "data"}, release.HoldStopped},
		{"only an apply ends a stop", release.HoldStopped, true, observation{runs: known}, release.HoldStopped},
		{"no data, and a node is lost", release.HoldChecking, false, observation{absent: n2}, runs},
		{"no data, but perhaps a database elsewhere", release.HoldChecking, false, observation{runs: lost}, release.HoldStopped},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := runs
			if hold := decide(project(tt.from, tt.hasData), tt.seen); hold != nil {
				got = hold.State
			}
			if got != tt.want {
				t.Errorf("got the state %q, want %q", got, tt.want)
			}
		})
	}
}
