package release

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// KindUpdates is the name of the kind of Updates.
const KindUpdates = "ProjectUpdates"

// CheckOverdue is how long a tag can go without a successful check before that is a problem.
const CheckOverdue = 3 * 24 * time.Hour

// Updates is the state of a project's automatic updates. Its name is ProjectHistory, and it exists only
// while the project has an update policy. Its texts are single lines without control characters, but
// they can contain markup from a registry.
type Updates struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Error  string `json:"error,omitempty"`  // why the policy is invalid
	Paused bool   `json:"paused,omitempty"` // by a restore
	Tags   []Tag  `json:"tags,omitempty"`
	// Former has the Reference and Rejected of the tags that the project no longer uses, oldest first. An undo
	// may return to one.
	Former []Tag `json:"former,omitempty"`

	Current *Update `json:"current,omitempty"` // stored before it is submitted
	Last    *Update `json:"last,omitempty"`    // the most recent one that has ended

	Coverage *Coverage `json:"coverage,omitempty"`

	// Refusal is why the cluster would not accept the next update.
	Refusal *Problem `json:"refusal,omitempty"`
	// Untriable is true from a trial that is inconclusive, or whose problem recurs, until the next apply.
	Untriable bool `json:"untriable,omitempty"`
	// Reviewed is the number of the newest release that Untriable and Tag.Rejected reflect.
	Reviewed int64 `json:"reviewed,omitempty"`
}

// A Tag is a reference that a project follows.
type Tag struct {
	Reference string   `json:"reference"` // in familiar form
	Services  []string `json:"services,omitempty"`
	Running   string   `json:"running,omitempty"` // the project's digest
	Skipped   string   `json:"skipped,omitempty"` // why it is not checked, as for an imported image

	// Checks that change nothing else update these times at most once an hour.
	Checked   time.Time `json:"checked,omitzero"`
	Succeeded time.Time `json:"succeeded,omitzero"`

	Since     time.Time `json:"since,omitzero"`     // of the first check
	Error     string    `json:"error,omitempty"`    // of the last check
	NotBefore time.Time `json:"notBefore,omitzero"` // from the registry's Retry-After

	// Latest is the tag's digest at the last successful check. Compared identifies the digest and the
	// platforms with which it was compared.
	Latest    string      `json:"latest,omitempty"`
	Compared  string      `json:"compared,omitempty"`
	Available *Candidate  `json:"available,omitempty"` // nil if the project is up to date
	Rejected  []Rejection `json:"rejected,omitempty"`  // oldest first
}

// Overdue reports whether the checks fail, and none has succeeded for CheckOverdue.
func (t *Tag) Overdue(now time.Time) bool {
	return t.Error != "" && now.Sub(t.Succeeded) >= CheckOverdue && now.Sub(t.Since) >= CheckOverdue
}

// A Candidate is an image that could replace the one that a project runs.
type Candidate struct {
	Digest string `json:"digest"`
	// Content identifies the manifests of the nodes' platforms. Unlike Digest, it stays the same when
	// the image changes only for other platforms.
	Content   string    `json:"content"`
	FirstSeen time.Time `json:"firstSeen"`
	// Replaced counts the consecutive earlier candidates that did not reach the minimum age, and
	// MovingSince is when the first of them was seen.
	Replaced    int       `json:"replaced,omitempty"`
	MovingSince time.Time `json:"movingSince,omitzero"`
	Lacks       []string  `json:"lacks,omitempty"`       // platforms that have no new manifest yet
	Differences []string  `json:"differences,omitempty"` // see autoupdate.Rule.Differences

	State CandidateState `json:"state"`
	// Reason explains State. It is a clause without the reference and without InstallAt.
	Reason    string    `json:"reason,omitempty"`
	Hint      string    `json:"hint,omitempty"`
	InstallAt time.Time `json:"installAt,omitzero"` // the earliest time; zero if none is planned
}

// A CandidateState is the decision about a Candidate. Users see these values.
type CandidateState string

// The states of a Candidate.
const (
	CandidateScheduled  CandidateState = "scheduled" // for InstallAt
	CandidateInstalling CandidateState = "installing"
	CandidateWaiting    CandidateState = "waiting"  // for a platform, a registry or a stopped service
	CandidateManual     CandidateState = "manual"   // only a user installs it
	CandidateRefused    CandidateState = "refused"  // see Updates.Refusal
	CandidateRestless   CandidateState = "restless" // the tag keeps moving before the minimum age
	CandidateRejected   CandidateState = "rejected" // it has failed, or was undone
)

// A Rejection records an image that only a user may install again.
type Rejection struct {
	Digest  string `json:"digest"`
	Content string `json:"content,omitempty"` // see Candidate; empty if unknown
	Number  int64  `json:"number"`            // of the release that had it
	Undone  bool   `json:"undone,omitempty"`  // by a user; otherwise it has failed
}

// An Update is one attempt to install new images.
type Update struct {
	ID      string         `json:"id"`             // also of its Release and its Trial
	User    string         `json:"user,omitempty"` // empty if it is automatic
	Changes []DigestChange `json:"changes"`
	Started time.Time      `json:"started"`

	// These fields are set once it has ended, also for a project without volumes, which has no trial.
	Ended   time.Time `json:"ended,omitzero"`
	Number  int64     `json:"number,omitempty"` // of its release; 0 if nothing was changed
	Tried   bool      `json:"tried,omitempty"`  // it ran as a trial
	Verdict Verdict   `json:"verdict,omitempty"`
	Problem *Problem  `json:"problem,omitempty"`
	Summary string    `json:"summary,omitempty"` // the state in which a failure has left the project
}

// A DigestChange moves a reference from one digest to another.
type DigestChange struct {
	Reference string `json:"reference"`
	From      string `json:"from"`
	To        string `json:"to"`
	Content   string `json:"content,omitempty"` // of To; see Candidate
}

// UpdatesKind describes Updates.
func UpdatesKind() *kind.Kind {
	k := internalKind(KindUpdates, "projectupdates")
	k.Without = kind.WithoutParts
	return kind.New(k, kind.Parts[Updates]{})
}
