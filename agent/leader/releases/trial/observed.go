package trial

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object/release"
)

// A Task is an effect or a question that involves the nodes. Each can be repeated.
type Task string

// The tasks.
const (
	Pull            Task = "pull"             // give the nodes the new images
	CheckOverlay    Task = "check overlay"    // ask the nodes whether they can mount it
	ReadDirectories Task = "read directories" // refresh the bases of their snapshot
	Examine         Task = "examine"          // check that the project is healthy and idle, and record its baseline
	Confirm         Task = "confirm"          // wait until all nodes enforce the stored closure
	Drain           Task = "drain"            // wait until the running requests have finished
	StopInOrder     Task = "stop in order"    // stop the Pods on which no running one depends
	StopAll         Task = "stop all"
	ClearUsers      Task = "clear users" // delete waiting scheduled Jobs, and check for other users of the claims
	Judge           Task = "judge"       // observe the running version once
	ReadLog         Task = "read log"
	PlanRevert      Task = "plan revert" // check that the volumes can return

	WatchOverlay Task = "watch overlay" // ask the nodes whether it is intact and has room
	FindBlocked  Task = "find blocked"  // ask the nodes what the closed run could not reach
	EndRehearsal Task = "end rehearsal" // stop its Pods, without time to save their data
	Revert       Task = "revert"        // return the volumes to their snapshots, and keep no newer data
	Reset        Task = "reset"         // make the release's Jobs and local files due again
	ResetFailed  Task = "reset failed"  // do that for the Jobs that have failed
)

// A Result is the outcome of a Task.
type Result struct {
	Problem string        // why the task has not achieved its purpose
	At      time.Duration // Observed.Elapsed when it ended

	// Examine
	Baseline release.Inspection
	Exited   []string
	Refusal  *release.Problem // waiting would not help

	// Judge
	Seen     judge.Observation
	Judgment judge.Result
	Warnings []string
	Passes   int // how often the version has passed in this phase

	Obstacle *release.Problem // WatchOverlay
	Blocked  []string         // FindBlocked; with a Problem, there may be more

	Running string   // a Pod or a claim for which a stop, a revert or a reset is waiting
	Log     []string // ReadLog
	Discard bool     // PlanRevert: there is no room for the newer data
	HasJob  bool     // ResetFailed: a Job of the release has begun, and has not finished
}

// Observed is the state of a project and its cluster at one moment.
type Observed struct {
	Now     time.Time
	Elapsed time.Duration   // for how long this leader has seen the present phase
	Results map[Task]Result // of the present phase
	NewID   string          // for the Undo or the Run that starts the earlier version, or for a snapshot

	Term       string // see release.Trial
	Generation uint64 // see release.Trial
	OnlyNode   string // empty if the cluster has several

	Disturbance   string   // how a node of the project has failed
	FillingDisk   string   // describes a disk that is about to drop the snapshot
	HasSnapshot   bool     // the volumes that need one can return
	RevertProblem string   // why the revert in progress does not advance
	TakenDown     bool     // the project has neither workloads nor Pods
	HasStopped    bool     // a service is scaled to zero; needed only while the trial is stuck
	Mounted       []string // claims; needed only in TrialClosing
}

// Actions are the effects of a decision.
type Actions struct {
	// These changes need the live objects, and are stored together with the state.
	Capture int64 // record them as the objects of this release
	Restart bool  // add the run that starts them again

	// Task is carried out once the state is stored. Its result is part of the next observation.
	Task    Task
	Settle  time.Duration // for Judge
	Service string        // for ReadLog

	// Without a Task, the results of Repeat are forgotten, and the next observation follows within Delay.
	Repeat []Task
	Delay  time.Duration
}
