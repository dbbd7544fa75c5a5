package release

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/project/depgraph"
)

// A Run is the plan and the progress of a project's newest release. The leader stores it before
// anything changes, and any leader can continue it.
type Run struct {
	ID string `json:"id"` // of the request
	// Number is that of the release. It is 0 if the run only starts containers that have exited, or
	// prepares the project for a one-off Pod.
	Number int64 `json:"number,omitempty"`
	// Target is the release whose Content an undo restores. An apply has its own Content instead.
	Target int64 `json:"target,omitempty"`
	// Updates is set if the run changes only digests. It then derives its objects from the live ones.
	Updates []DigestUpdate `json:"updates,omitempty"`
	// Previous is the release to which a failed service returns, or 0 if none may.
	Previous int64 `json:"previous,omitempty"`
	// Submitter is the user whose rights the run has. If nil, it has those of the cluster.
	Submitter *Submitter `json:"submitter,omitempty"`
	// Generation is how often the cluster had been recovered from an older Raft log.
	Generation uint64 `json:"generation,omitempty"`
	// DataReplaced is when each claim had last been restored or reverted, if ever.
	DataReplaced map[string]time.Time `json:"dataReplaced,omitempty"`

	// Stopped is true if all services have been stopped. Each stays so until its step is written.
	Stopped bool `json:"stopped,omitempty"`

	// NeedsSnapshot is true if no step may begin once the snapshot of the volumes has failed.
	NeedsSnapshot bool `json:"needsSnapshot,omitempty"`

	// Review is set for an update without a trial.
	Review *Review `json:"review,omitempty"`

	// Steps has the shared objects first, and then each service after its dependencies.
	Steps []Step `json:"steps"`
	Files []File `json:"files,omitempty"`
	// Cleanup is deleted last, because a service that is rolled back may need it.
	Cleanup []Change `json:"cleanup,omitempty"`

	Done     []Change  `json:"done,omitempty"` // in the order in which they were made
	Warnings []string  `json:"warnings,omitempty"`
	Halt     *Problem  `json:"halt,omitempty"` // why no further step begins
	Ended    time.Time `json:"ended,omitzero"`
	// Abandoned is true if the run has ended early, and must not resume.
	Abandoned bool `json:"abandoned,omitempty"`
}

// A DigestUpdate has the new digests of one service, and the values that are derived from digests.
type DigestUpdate struct {
	Workload     Ref               `json:"workload"`
	Digests      map[string]string `json:"digests"` // by reference
	RestartWith  string            `json:"restartWith,omitempty"`
	Replaces     string            `json:"replaces,omitempty"`     // the Job that has the earlier digests
	ReplacedData string            `json:"replacedData,omitempty"` // of a Job
}

// A Ref names an object of the project.
type Ref struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// A Change is the write or the deletion of one object.
type Change struct {
	Ref
	Action string `json:"action"`        // as in a result line
	UID    string `json:"uid,omitempty"` // of the object to delete
}

// A Step changes one service as a whole.
type Step struct {
	Service  string          `json:"service,omitempty"` // empty for the shared objects
	Workload Ref             `json:"workload,omitzero"`
	Needs    []depgraph.Edge `json:"needs,omitempty"`

	Stops   []Change `json:"stops,omitempty"` // workloads whose Pods must be gone before the writes
	Writes  []Change `json:"writes,omitempty"`
	Deletes []Change `json:"deletes,omitempty"` // together with the writes
	Files   []string `json:"files,omitempty"`   // claims of the Files that the service mounts

	Images     []ImageChange `json:"images,omitempty"`
	Volumes    []string      `json:"volumes,omitempty"`    // claims and host paths with its data
	Migration  bool          `json:"migration,omitempty"`  // a Job that other services need to complete
	New        bool          `json:"new,omitempty"`        // the service did not exist
	NewProgram bool          `json:"newProgram,omitempty"` // its template or configuration changes
	Retry      bool          `json:"retry,omitempty"`      // its template was rolled back earlier
	Revive     bool          `json:"revive,omitempty"`     // it has exited or was stopped
	// ReturnsFiles is true if the service is rolled back when it fails only because of a file.
	ReturnsFiles bool `json:"returnsFiles,omitempty"`

	// These fields are set if an earlier run has changed the service, and ended before it was ready.
	Inherited []Change `json:"inherited,omitempty"` // the objects that a rollback returns too
	Previous  int64    `json:"previous,omitempty"`  // replaces Run.Previous
	Unproven  bool     `json:"unproven,omitempty"`  // that run has changed its template

	// These fields are set only if the step replaces a pulled image. Each rules out a rollback.
	Migrated bool `json:"migrated,omitempty"` // a migration has started
	Wrote    bool `json:"wrote,omitempty"`    // the new version has started with a writable volume

	State StepState `json:"state"`
	Since time.Time `json:"since,omitzero"` // when it was last written
	// Program identifies the template that the workload must have. It is empty while there is none.
	Program string `json:"program,omitempty"`
	// KnownRollback is the workload's record of a rollback that does not concern this run.
	KnownRollback string `json:"knownRollback,omitempty"`
	KeptStopped   bool   `json:"held,omitempty"`    // its Pods are stopped for a file
	Excused       bool   `json:"excused,omitempty"` // its failure does not fail the release
	Final         bool   `json:"final,omitempty"`   // its rollback has failed, and is not tried again
	// KeepsTemplate is true if the workload's own controller has rolled it back.
	KeepsTemplate bool     `json:"keepsTemplate,omitempty"`
	Problem       *Problem `json:"problem,omitempty"`
}

// An ImageChange replaces the image of a container. Both values include the digest, if it is known.
type ImageChange struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// A StepState is the progress of a Step.
type StepState string

// The states of a Step.
const (
	StepPending    StepState = "pending"
	StepPreparing  StepState = "preparing" // it has begun, but its objects are not written yet
	StepUpdating   StepState = "updating"
	StepUpdated    StepState = "updated"
	StepFailed     StepState = "failed"     // it keeps the new version
	StepReturning  StepState = "returning"  // its earlier objects are not written yet
	StepRecovering StepState = "recovering" // they are, and its Pods are starting
	StepRolledBack StepState = "rolled back"
)

// In reports whether the step is in one of the states.
func (s *Step) In(states ...StepState) bool { return slices.Contains(states, s.State) }

// Changes reports whether the step changes what its service runs.
func (s *Step) Changes() bool {
	return len(s.Stops)+len(s.Writes)+len(s.Deletes)+len(s.Files) > 0
}

// HasWork reports whether the step has any effect, or must be judged.
func (s *Step) HasWork() bool { return s.Changes() || s.Revive || len(s.Inherited) > 0 }

// Written reports whether the step's objects have been written.
func (s *Step) Written() bool { return !s.In(StepPending, StepPreparing) }

// Returns reports whether the step is being rolled back, or has been.
func (s *Step) Returns() bool { return s.In(StepReturning, StepRecovering, StepRolledBack) }

// Irreversible reports whether the data may no longer suit the service's earlier image.
func (s *Step) Irreversible() bool { return s.Migrated || s.Wrote }

// IsJob reports whether the service runs once. Unless it is a migration, it may never end.
func (s *Step) IsJob() bool { return s.Workload.Kind == "Job" }

// A File is the edit of a local file or directory that is stored in a claim.
type File struct {
	Claim    string    `json:"claim"`
	Path     string    `json:"path"`             // relative to the project
	Single   bool      `json:"single,omitempty"` // it is written while its users are stopped
	State    FileState `json:"state"`
	Count    int       `json:"count,omitempty"`    // of the files that were written
	Previous int64     `json:"previous,omitempty"` // as in Step
}

// A FileState is the progress of a File.
type FileState string

// The states of a File.
const (
	FilePending   FileState = "pending"
	FileWriting   FileState = "writing"
	FileWritten   FileState = "written"
	FileConflict  FileState = "conflict" // a service has changed it, so it was not written
	FileFailed    FileState = "failed"   // it may be partly written
	FileReturning FileState = "returning"
	FileReturned  FileState = "returned"
	FileKept      FileState = "kept" // it was written, and could not be returned
)

// InFlight reports whether the file is being written or returned.
func (f *File) InFlight() bool { return f.State == FileWriting || f.State == FileReturning }

// A Cause classifies a Problem.
type Cause string

// The causes of a Problem.
const (
	CauseNotReady    Cause = "not ready"
	CauseFailed      Cause = "failed" // a Job or a write
	CauseRolledBack  Cause = "rolled back"
	CauseInvalid     Cause = "invalid"
	CauseDenied      Cause = "denied"
	CauseInterrupted Cause = "interrupted"
	CauseReplaced    Cause = "replaced"

	// These causes end a trial without blaming its version; see Problem.Recurs.
	CauseNoRoom   Cause = "no room"
	CauseTooSlow  Cause = "too slow"
	CauseIsolated Cause = "isolated" // it needs a server outside the project
)

// A Problem is the reason why a service or a release has not succeeded.
type Problem struct {
	Cause   Cause  `json:"cause"`
	Service string `json:"service,omitempty"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	// NoSnapshot means that the release has changed nothing, and could continue without a snapshot.
	NoSnapshot bool `json:"noSnapshot,omitempty"`
}

// Recurs reports whether another trial would pause the project only to end in the same way. p may be nil.
func (p *Problem) Recurs() bool {
	return p != nil && slices.Contains([]Cause{CauseNoRoom, CauseTooSlow, CauseIsolated}, p.Cause)
}

// A Submitter is the identity of the user who has requested a Run. It contains no credential.
type Submitter struct {
	Name         string    `json:"name"` // in messages
	Description  string    `json:"description,omitempty"`
	Manager      string    `json:"manager"` // in managedFields
	Impersonator string    `json:"impersonator,omitempty"`
	Expires      time.Time `json:"expires,omitzero"`

	User   string              `json:"user"`
	UID    string              `json:"uid,omitempty"`
	Groups []string            `json:"groups,omitempty"`
	Extra  map[string][]string `json:"extra,omitempty"`
}

// Active reports whether the run has yet to end. r may be nil.
func (r *Run) Active() bool { return r != nil && r.Ended.IsZero() }

// IsUndo reports whether the run returns to an earlier release.
func (r *Run) IsUndo() bool { return r.Target != 0 }

// Irreversible reports whether that is true of a step that keeps its new version. r may be nil.
func (r *Run) Irreversible() bool {
	return r != nil && len(r.Select(func(s *Step) bool { return s.Irreversible() && s.Written() && !s.Returns() })) > 0
}

// Step returns the step of a service, or nil. The result points into r.
func (r *Run) Step(service string) *Step {
	for i := range r.Steps {
		if r.Steps[i].Service == service {
			return &r.Steps[i]
		}
	}
	return nil
}

// Select returns the steps that match. They point into r.
func (r *Run) Select(match func(*Step) bool) (steps []*Step) {
	for i := range r.Steps {
		if match(&r.Steps[i]) {
			steps = append(steps, &r.Steps[i])
		}
	}
	return steps
}

// In returns the steps that are in one of the states. They point into r.
func (r *Run) In(states ...StepState) []*Step {
	return r.Select(func(s *Step) bool { return s.In(states...) })
}

// Written reports whether the objects of all steps have been written.
func (r *Run) Written() bool { return len(r.In(StepPending, StepPreparing)) == 0 }

// File returns the edit of a claim, or nil. The result points into r.
func (r *Run) File(claim string) *File {
	for i := range r.Files {
		if r.Files[i].Claim == claim {
			return &r.Files[i]
		}
	}
	return nil
}

// Releases returns the numbers of the releases whose Contents the run needs.
func (r *Run) Releases() []int64 {
	numbers := []int64{r.Number, r.Previous, r.Target}
	for i := range r.Steps {
		numbers = append(numbers, r.Steps[i].Previous)
	}
	for _, f := range r.Files {
		numbers = append(numbers, f.Previous)
	}
	return numbers
}

// Clone returns a copy of r whose progress can be changed.
func (r *Run) Clone() *Run {
	out := *r
	out.Steps = slices.Clone(r.Steps)
	out.Files = slices.Clone(r.Files)
	out.Done = slices.Clone(r.Done)
	out.Warnings = slices.Clone(r.Warnings)
	if r.Review != nil {
		review := *r.Review
		out.Review = &review
	}
	return &out
}

// Warn adds a warning, unless the run has it.
func (r *Run) Warn(text string) {
	if !slices.Contains(r.Warnings, text) {
		r.Warnings = append(r.Warnings, text)
	}
}

// HaltFor keeps the pending steps from beginning. The first reason stays.
func (r *Run) HaltFor(p *Problem) {
	if r.Halt == nil {
		r.Halt = p
	}
}

// StoppedForFiles returns the services whose Pods the run keeps stopped. r may be nil.
func (r *Run) StoppedForFiles() (services []string) {
	if !r.Active() {
		return nil
	}

	for _, s := range r.Select(func(s *Step) bool { return s.KeptStopped }) {
		services = append(services, s.Service)
	}
	return services
}

// awaits reports whether a stopped service must wait for its step. r may be nil.
func (r *Run) awaits(service string) bool {
	if r == nil || !r.Stopped {
		return false
	}
	step := r.Step(service)
	return step == nil || !step.Written()
}
