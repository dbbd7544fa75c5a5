// Package release describes the internal kinds that record the releases of a Compose project, the
// data that each release or revision left behind, and the intent to return to one of them.
package release

import (
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// KindHistory and KindContent are the names of the kinds.
	KindHistory = "ReleaseHistory"
	KindContent = "ReleaseContent"

	// ProjectHistory is the name of the History of a namespace's Compose project.
	ProjectHistory   = "project"
	deploymentPrefix = "deployment."

	// IndexUndo is the index string of the Histories with an Undo.
	IndexUndo = "undo"
	// IndexSnapshot is the index string of the Histories that wait for a snapshot.
	IndexSnapshot = "snapshot"
	// IndexStopped is the index string of the Histories whose Run, Trial or Hold keeps a service stopped.
	IndexStopped = "hold"
)

// Labels and annotations that the Compose converter sets.
const (
	LabelProject        = "app.kubernetes.io/part-of" // equals the namespace
	LabelComponent      = "app.kubernetes.io/component"
	ComponentOnce       = "once" // the Job of a service that runs once
	ComponentScheduled  = "scheduled"
	LabelService        = "app"
	LabelEnv            = "compose.skein.dev/env" // on the Secrets with the project's variables
	EnvRecord           = "record"                // the Secret with the inputs of the last apply
	AnnotationDependsOn = "compose.skein.dev/depends-on"
	AnnotationSource    = "compose.skein.dev/source" // what a claim stores
)

// Limits of one History.
const (
	// MaxReleases does not include older releases whose data is kept.
	MaxReleases = 10
	// MaxContent limits one Content, so that it fits into a transaction.
	MaxContent = 2 << 20
	// maxTotalContent is the size at which the oldest releases lose their Content.
	maxTotalContent = 4 * MaxContent
)

// DeploymentHistory returns the name of a Deployment's History.
func DeploymentHistory(deployment string) string { return deploymentPrefix + deployment }

// DeploymentOf is the inverse of DeploymentHistory. It returns "" for ProjectHistory.
func DeploymentOf(history string) string {
	if name, ok := strings.CutPrefix(history, deploymentPrefix); ok {
		return name
	}
	return ""
}

// A History lists the releases of a Compose project. The History of a Deployment lists only those of
// its revisions that were replaced while they had a mirrored volume.
type History struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// DeploymentUID distinguishes the Deployment from an earlier one with the same name.
	DeploymentUID types.UID `json:"deploymentUID,omitempty"`
	Releases      []Release `json:"releases,omitempty"` // oldest first
	Run           *Run      `json:"run,omitempty"`      // stays until the next release
	Undo          *Undo     `json:"undo,omitempty"`
	LastUndo      *Undo     `json:"lastUndo,omitempty"` // the most recent one that has ended
	Trial         *Trial    `json:"trial,omitempty"`    // stays until the next trial
	Hold          *Hold     `json:"hold,omitempty"`
	// SetAside is the ended run of the newest release, while Run only prepares the project for a one-off Pod.
	SetAside *Run `json:"setAside,omitempty"`
	// Reverted is the hash of the revision that an undo has restored together with its data. That
	// revision starts without a snapshot, because the data does not belong to its predecessor.
	Reverted string `json:"reverted,omitempty"`
	// ShownWarnings has the sorted digests of the warnings of the last successful apply. A leader
	// of 0.7.0 drops them, and the warnings are then shown again.
	ShownWarnings []uint32 `json:"shownWarnings,omitempty"`
}

// An Origin is the way in which a release came about.
type Origin string

// The origins of a project's release.
const (
	ByApply Origin = "apply"
	ByUndo  Origin = "undo"
	// ByUpdate is an automatic update, which changes only the digests of images.
	ByUpdate Origin = "update"
	// Found is a state that no recorded apply has produced, as after an upgrade or a restore.
	Found Origin = "found"
)

// An Outcome is the result of a release. Users see these values.
type Outcome string

// The outcomes of a release.
const (
	InProgress  Outcome = "in progress" // its objects are still being written
	RollingOut  Outcome = "rolling out" // they are written, and the leader waits for the Pods
	Succeeded   Outcome = "succeeded"
	Failed      Outcome = "failed"
	RolledBack  Outcome = "rolled back"
	Interrupted Outcome = "interrupted"
	Replaced    Outcome = "replaced" // while it was rolling out
)

// A Release is one version of a project or a Deployment.
type Release struct {
	Number  int64     `json:"number"`
	At      time.Time `json:"at"`
	Outcome Outcome   `json:"outcome"`
	// Data is the data that this release left to the next one. It is nil for the current release,
	// and once the snapshots are no longer kept.
	Data *Data `json:"data,omitempty"`

	// These fields are set for a project.
	ID        string    `json:"id,omitempty"` // of the request
	Origin    Origin    `json:"origin,omitempty"`
	Ended     time.Time `json:"ended,omitzero"`
	User      string    `json:"user,omitempty"`
	Commit    Commit    `json:"commit,omitzero"`
	Images    []Image   `json:"images,omitempty"`
	ReturnsTo int64     `json:"returnsTo,omitempty"` // the target of an undo
	WithData  bool      `json:"withData,omitempty"`  // that undo included the data
	// Fingerprint identifies the Pod templates with which the release ended.
	Fingerprint string `json:"fingerprint,omitempty"`
	ContentSize int    `json:"contentSize,omitempty"` // 0 if it has no Content

	// These fields are set if the leader has run the release.
	Services []Service `json:"services,omitempty"`
	Summary  string    `json:"summary,omitempty"` // see Run.Summary
	Problem  *Problem  `json:"problem,omitempty"`
	Verdict  Verdict   `json:"verdict,omitempty"` // of its trial, if it had one

	Remarks  []string  `json:"remarks,omitempty"`  // see Review
	Symptoms []Symptom `json:"symptoms,omitempty"` // maintained only for the release that serves

	// These fields are set for a Deployment. At is when the revision was replaced.
	Revision string `json:"revision,omitempty"` // name of the Revision
	Next     int64  `json:"next,omitempty"`     // number of the revision that waits for Data
}

// A Service is one workload of a release.
type Service struct {
	Name         string          `json:"name"`
	State        ServiceState    `json:"state"`
	Needs        []depgraph.Edge `json:"needs,omitempty"`
	Once         bool            `json:"once,omitempty"`         // it runs as a Job
	SetsReplicas bool            `json:"setsReplicas,omitempty"` // the file has a replica count
}

// Service returns a service of the release, or nil. r may be nil. The result points into r.
func (r *Release) Service(name string) *Service {
	if r == nil {
		return nil
	}

	for i := range r.Services {
		if r.Services[i].Name == name {
			return &r.Services[i]
		}
	}
	return nil
}

// A Commit is the git commit that a release was applied from, as the client has reported it.
type Commit struct {
	Hash    string `json:"hash,omitempty"`
	Subject string `json:"subject,omitempty"`
	Dirty   bool   `json:"dirty,omitempty"`
}

// Message returns the commit for the API, or nil if there is none.
func (c Commit) Message() *skeinv1.GitCommit {
	if c.Hash == "" {
		return nil
	}
	return &skeinv1.GitCommit{Hash: c.Hash, Subject: c.Subject, Dirty: c.Dirty}
}

// An Image is the image of one container.
type Image struct {
	Service   string `json:"service"`
	Reference string `json:"reference"`
	Digest    string `json:"digest,omitempty"`
}

// Data refers to the snapshots of a release's claims.
type Data struct {
	Request   string                 `json:"request,omitempty"` // see storage.Snapshot
	Claims    []storage.ReleaseClaim `json:"claims,omitempty"`
	AfterStop bool                   `json:"afterStop,omitempty"` // the Deployment has no Pods meanwhile
	SetAside  bool                   `json:"setAside,omitempty"`  // the snapshots are those of a revert
	// NextFailed is true unless the release that inherited the data has succeeded. It outlives the
	// record of that release.
	NextFailed bool `json:"nextFailed,omitempty"`
	// ForProject lists further claims that a Deployment's pending snapshot includes, so that it can
	// replace the snapshot of its project's release.
	ForProject []string `json:"forProject,omitempty"`

	// Directories is nil unless the next release has requested a snapshot of those.
	Directories *DirectoryData `json:"directories,omitempty"`
}

// DirectoryData refers to the snapshot of a project's host paths and directory volumes. That may have been
// deleted since, and may lack some of them; see directory.Snapshot.
type DirectoryData struct {
	Names    []string           `json:"names"`
	State    storage.ClaimState `json:"state"` // pending, saved or failed
	Snapshot string             `json:"snapshot,omitempty"`
	Problem  string             `json:"problem,omitempty"`
	// Reported has the Names that the release's plan has reported as getting no snapshot.
	Reported []string `json:"reported,omitempty"`
	// Background means that only the second run of a trial waits for the snapshot.
	Background bool `json:"background,omitempty"`
}

// DirectoriesAre reports whether d has a request for directories that is in a state. d may be nil.
func (d *Data) DirectoriesAre(state storage.ClaimState) bool {
	return d != nil && d.Directories != nil && d.Directories.State == state
}

// PendingData returns the request for snapshots of the claims.
func PendingData(uid string, claims []string) *Data {
	data := &Data{Request: "release-" + uid}
	for _, claim := range claims {
		data.Claims = append(data.Claims, storage.ReleaseClaim{Claim: claim, State: storage.ClaimPending})
	}
	return data
}

// In returns the claims in a state. d may be nil.
func (d *Data) In(state storage.ClaimState) []storage.ReleaseClaim {
	if d == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(d.Claims), func(c storage.ReleaseClaim) bool { return c.State != state })
}

// Claim returns the entry of a claim, or nil. d may be nil. The result points into d.
func (d *Data) Claim(name string) *storage.ReleaseClaim {
	if d == nil {
		return nil
	}
	if i := slices.IndexFunc(d.Claims, func(c storage.ReleaseClaim) bool { return c.Claim == name }); i >= 0 {
		return &d.Claims[i]
	}
	return nil
}

// IsProject reports whether h belongs to a project rather than a Deployment.
func (h *History) IsProject() bool { return h.Name == ProjectHistory }

// Subject returns the owner of h for a message, such as "project shop".
func (h *History) Subject() string {
	if h.IsProject() {
		return "project " + h.Namespace
	}
	return "deployment " + h.Namespace + "/" + DeploymentOf(h.Name)
}

// Label returns "release 3" for a project, and "revision 3" for a Deployment.
func (h *History) Label(number int64) string {
	if h.IsProject() {
		return "release " + strconv.FormatInt(number, 10)
	}
	return "revision " + strconv.FormatInt(number, 10)
}

// Command returns a subcommand of "skein rollout" for the owner of h.
func (h *History) Command(name string, flags ...string) string {
	words := []string{"skein rollout", name}
	if !h.IsProject() {
		words = append(words, "deploy/"+DeploymentOf(h.Name))
	}
	return strings.Join(slices.Concat(words, flags, []string{"-n", h.Namespace}), " ")
}

// Newest returns the newest release that matches, or nil. The result points into h.
func (h *History) Newest(match func(*Release) bool) *Release {
	for i := len(h.Releases) - 1; i >= 0; i-- {
		if match(&h.Releases[i]) {
			return &h.Releases[i]
		}
	}
	return nil
}

// Head returns the newest release, or nil.
func (h *History) Head() *Release { return h.Newest(func(*Release) bool { return true }) }

// Numbered returns the release with a number, or nil.
func (h *History) Numbered(n int64) *Release {
	return h.Newest(func(r *Release) bool { return r.Number == n })
}

// Pending returns a release whose snapshots must be taken before anything else happens, or nil.
func (h *History) Pending() *Release {
	return h.Newest(func(r *Release) bool {
		awaitsDirectories := r.Data.DirectoriesAre(storage.ClaimPending) && !r.Data.Directories.Background
		return awaitsDirectories || len(r.Data.In(storage.ClaimPending)) > 0
	})
}

// PendingDirectories returns a release whose directories are being saved, also in the background, or nil.
func (h *History) PendingDirectories() *Release {
	return h.Newest(func(r *Release) bool { return r.Data.DirectoriesAre(storage.ClaimPending) })
}

// Add appends a project's next release and returns it. It invalidates pointers to other releases.
func (h *History) Add(r Release) *Release {
	r.Number = 1
	if head := h.Head(); head != nil {
		r.Number = head.Number + 1
	}
	h.Releases = append(h.Releases, r)
	return h.Head()
}

// DefaultTarget returns the release to which an undo returns a running project, or nil. That is the
// newest earlier release that has succeeded, or else the previous one. An undo with data completes
// an undo that has returned only the code, and an undo that has failed is tried again.
func (h *History) DefaultTarget(withData bool) *Release {
	head := h.Head()
	if head == nil {
		return nil
	}
	if head.IsIncompleteUndo(withData) {
		return h.Numbered(head.ReturnsTo)
	}

	if good := h.Newest(func(r *Release) bool { return r != head && r.Outcome == Succeeded }); good != nil {
		return good
	}
	return h.Newest(func(r *Release) bool { return r != head })
}

// IsIncompleteUndo reports whether r is an undo that another undo completes or repeats.
func (r *Release) IsIncompleteUndo(withData bool) bool {
	lacksData := withData && !r.WithData
	failed := r.Outcome == Failed || r.Outcome == RolledBack || r.Outcome == Interrupted
	return r.Origin == ByUndo && (lacksData || failed)
}

// LastGood returns the newest release that has succeeded and was then replaced, or nil.
func (h *History) LastGood() *Release {
	current := h.Head()
	if !h.IsProject() {
		current = nil
	}
	return h.Newest(func(r *Release) bool { return r != current && r.Outcome == Succeeded })
}

// Trim drops the oldest releases and Contents that exceed the limits. It spares the releases that
// have a snapshot, those that an undo needs, and the last good one: a series of failed attempts must
// not push out the way back.
func (h *History) Trim(hasSnapshot func(*Release) bool) {
	spared := map[int64]bool{}
	for u := h.Undo; u != nil; u = u.Replaced {
		spared[u.To] = true
	}
	if h.Run != nil {
		for _, number := range h.Run.Releases() {
			spared[number] = true
		}
	}

	if h.Trial.Active() {
		spared[h.Trial.Previous] = true
		spared[h.Trial.Number] = true
	}
	if good := h.LastGood(); good != nil {
		spared[good.Number] = true
	}

	limit := MaxReleases
	for i := range h.Releases {
		if !hasSnapshot(&h.Releases[i]) {
			continue
		}
		spared[h.Releases[i].Number] = true
		if i < len(h.Releases)-MaxReleases {
			limit++
		}
	}

	for len(h.Releases) > limit {
		i := slices.IndexFunc(h.Releases[:len(h.Releases)-1], func(r Release) bool { return !spared[r.Number] })
		if i < 0 {
			break
		}
		h.Releases = slices.Delete(h.Releases, i, i+1)
	}

	size := 0
	for i := len(h.Releases) - 1; i >= 0; i-- {
		r := &h.Releases[i]
		size += r.ContentSize
		if size > maxTotalContent && !spared[r.Number] {
			r.ContentSize = 0
		}
	}
}

// A Content holds the objects of one release, including the values of its Secrets.
type Content struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	History string `json:"history"` // name of the History
	Sealed  []byte `json:"sealed"`  // compressed, and encrypted with the cluster's sealing key
	// Parts names the Contents that hold Sealed instead, if it is large.
	Parts []string `json:"parts,omitempty"`
}

// ContentName returns the name of a release's Content.
func (h *History) ContentName(number int64) string {
	return h.Name + "." + strconv.FormatInt(number, 10)
}

// SubmissionName returns the name of the Content that an apply has submitted for the Run.
func (h *History) SubmissionName() string { return h.Name + ".submitted" }

// ContentIndex returns the index string of the Contents of a History.
func ContentIndex(history string) string { return "history=" + history }

func internalKind(name, plural string) kind.Kind {
	without := slices.DeleteFunc(strings.Fields(kind.WithoutParts), func(part string) bool { return part == "Index" })
	return kind.Kind{
		Name: name, APIVersion: kind.Group, Plural: plural, Namespaced: true, Internal: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: strings.Join(without, " "),
	}
}

// HistoryKind describes Histories.
func HistoryKind() *kind.Kind {
	return kind.New(internalKind(KindHistory, "releasehistories"), kind.Parts[History]{Index: indexOfHistory})
}

func indexOfHistory(h *History) (index []string) {
	if h.Undo != nil {
		index = append(index, IndexUndo)
	}
	if h.Pending() != nil {
		index = append(index, IndexSnapshot)
	}
	if h.Trial.Active() {
		index = append(index, IndexTrial)
	}
	if h.Hold != nil {
		index = append(index, IndexHeld)
	}
	startsStopped := h.Run.Active() && h.Run.Stopped
	if len(h.Run.StoppedForFiles()) > 0 || startsStopped || h.Trial.Stage() != "" || h.Hold != nil {
		index = append(index, IndexStopped)
	}
	return index
}

// ContentKind describes Contents.
func ContentKind() *kind.Kind {
	return kind.New(internalKind(KindContent, ""), kind.Parts[Content]{Index: indexOfContent})
}

const partIndexPrefix = "part="

func indexOfContent(c *Content) []string {
	index := []string{ContentIndex(c.History)}
	for _, part := range c.Parts {
		index = append(index, partIndexPrefix+part)
	}
	return index
}

// PartsOf returns Content.Parts, in any order, given the Content's index strings.
func PartsOf(index []string) (parts []string) {
	for _, text := range index {
		if part, ok := strings.CutPrefix(text, partIndexPrefix); ok {
			parts = append(parts, part)
		}
	}
	return parts
}
