package plan

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
)

// Observed is the state of a project at one moment.
type Observed struct {
	Now      time.Time
	Services map[string]Status
	// Undeleted holds the UIDs of the workloads in Step.Stops that still exist.
	Undeleted map[string]bool
	// Leftovers are the Pods of deleted workloads that may still be running.
	Leftovers []Leftover
	// Paused is true while no step may begin, as before the snapshot.
	Paused bool
	// SnapshotFailure is why the volumes have no snapshot from before the run, or "".
	SnapshotFailure string
	// Interference is a reason, other than a changed workload, why the plan no longer applies.
	Interference string
	Findings     Findings
}

// A Leftover is a Pod whose workload has been deleted.
type Leftover struct {
	Service string
	Writes  bool // to a volume
}

// Health is the verdict on a workload.
type Health int

// The verdicts. A Job is healthy once it has completed.
const (
	Progressing Health = iota
	Healthy
	Failed
	RolledBack // its own controller runs an earlier revision
)

// A Status is the state of a service's workload and of its current Pods.
type Status struct {
	Program string            // see ProgramOf; empty if the workload does not exist
	Images  map[string]string // see ImagesOf; of the revision that runs
	Health  Health
	Reason  string // why it is not healthy
	Hint    string
	// Available is true if the revision that runs has all its Pods, and no other has any.
	Available bool
	// Ready is like Available for a Deployment, without the delay for Pods that have no health check.
	Ready bool

	Running       bool           // any Pod may be running
	Stopped       bool           // a user has scaled it to zero
	WasStarted    bool           // this leader has seen it without Stopped during the run
	Unschedulable bool           // a Pod fits on no node
	Blocked       bool           // a Pod cannot be created or started
	Crashed       bool           // a container of a Pod that is not ready has crashed
	Started       []string       // containers
	ExitCodes     map[string]int // by container
	Unhealthy     string         // the message of a health check that has failed for good
	Exited        []string       // Pods whose containers have all exited and stay so

	Writes         bool // the workload has a writable volume
	ReplacesPulled bool // see object.ReplacesPulledImage; for any of the step's images

	// Elapsed is for how long this leader has seen the service's step in its present state.
	Elapsed time.Duration
}

// IsCrash reports whether a container has failed by itself, rather than with its node. exit may be nil.
func IsCrash(exit *corev1.ContainerStateTerminated) bool {
	return exit != nil && slices.Contains([]string{"Error", "OOMKilled"}, exit.Reason)
}

// Actions are the effects that bring a project closer to a run's state. Each can be repeated.
type Actions struct {
	StopPods []string         // services
	Delete   []release.Change // workloads
	Files    []string         // claims whose files are to be written or returned
	Write    []string         // services whose new objects are to be written
	Return   []string         // services whose earlier objects are to be written
	CleanUp  bool
	Examine  bool // take the baseline of the review
	Judge    bool // observe the new version for the review
}
