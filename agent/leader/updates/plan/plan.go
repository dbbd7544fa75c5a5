// Package plan decides which tags of a project to check and which images to install. It reads no clock
// and no store, and records the reason for each decision in the project's release.Updates.
package plan

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/timewindow"
)

// Input is the observed state of a project and its cluster.
type Input struct {
	Now     time.Time
	Images  []Image
	History *release.History
	Invalid string // why the policy cannot be used
	Paused  bool   // by a restore

	Unfollowed []string // the project's other tags in registries, sorted

	Architectures []string        // of the nodes, sorted
	NodesChanged  time.Time       // when a node last failed or returned
	Pulled        map[string]bool // the digests that the nodes report
	Failures      map[string]int  // consecutive temporary failures of checks, by reference
	Maintenance   string          // other work that an update must wait for, as a noun phrase
}

// An Image is a rule of the policy, and the project's use of its reference.
type Image struct {
	autoupdate.Rule
	Hours   *timewindow.Window // the parsed Window
	Digests []string           // that its workloads run; they differ after a release that ended halfway
	Stopped bool               // only stopped services use it
	Pushed  bool               // it does not come from a registry
	OptOut  string             // a label against updates that Rule does not account for
}

// Actions is what the controller does next.
type Actions struct {
	Check     []string               // references
	Scheduled []release.DigestChange // the next update
	Install   bool                   // Scheduled is due now
	Wake      time.Time              // when to plan again; zero if only a change can matter
}

func (a *Actions) wakeAt(t time.Time) {
	if a.Wake.IsZero() || t.Before(a.Wake) {
		a.Wake = t
	}
}

// A followed is an Image with its stored state.
type followed struct {
	*release.Tag
	image *Image
}

type planner struct {
	*Input
	state   *release.Updates
	tags    []followed
	actions Actions
}

// Next brings state up to date, and returns the actions that are due.
func Next(in *Input, state *release.Updates) Actions {
	state.Error = Clean(in.Invalid)
	state.Paused = in.Paused

	p := &planner{Input: in, state: state}
	p.conclude()
	if in.Invalid != "" {
		p.withdrawAll()
		return p.actions
	}

	p.follow()
	if !p.busy() {
		p.review()
	}
	p.schedule()
	p.planChecks()
	return p.actions
}

// busy reports whether a release is changing the project, so that its digests are not final.
func (p *planner) busy() bool {
	h := p.History
	return p.state.Current != nil || h.Run.Active() || h.Undo != nil || h.Trial.Active() || unfinished(h.Head())
}

func unfinished(r *release.Release) bool {
	return r != nil && slices.Contains([]release.Outcome{release.InProgress, release.RollingOut}, r.Outcome)
}

// follow gives the state one Tag for each Image.
func (p *planner) follow() {
	tags := make([]release.Tag, len(p.Images))
	for i := range p.Images {
		image := &p.Images[i]
		if stored := TagOf(p.state, image.Reference); stored != nil {
			tags[i] = *stored
		} else if n := slices.IndexFunc(p.state.Former, hasReference(image.Reference)); n >= 0 {
			tags[i] = p.state.Former[n]
		}

		t := followed{Tag: &tags[i], image: image}
		t.Reference = image.Reference
		t.Services = image.Services
		if !p.busy() {
			p.setRunning(t)
		}
		p.tags = append(p.tags, t)
	}
	p.state.Former = formerTags(slices.Concat(p.state.Former, p.state.Tags), tags)
	p.state.Tags = tags
}

// maxFormer limits Updates.Former.
const maxFormer = 20

// formerTags returns the rejections of the known tags that are no longer used.
func formerTags(known, used []release.Tag) (former []release.Tag) {
	for _, t := range known {
		if len(t.Rejected) > 0 && !slices.ContainsFunc(used, hasReference(t.Reference)) {
			former = append(former, release.Tag{Reference: t.Reference, Rejected: t.Rejected})
		}
	}
	return former[max(0, len(former)-maxFormer):]
}

func hasReference(reference string) func(release.Tag) bool {
	return func(t release.Tag) bool { return t.Reference == reference }
}

func (p *planner) setRunning(t followed) {
	t.Skipped = whySkipped(t.image)
	if t.Skipped != "" {
		*t.Tag = release.Tag{Reference: t.Reference, Services: t.Services, Skipped: t.Skipped, Rejected: t.Rejected}
		return
	}

	outdated := slices.IndexFunc(t.image.Digests, func(digest string) bool { return digest != t.Latest })
	t.Running = t.image.Digests[max(0, outdated)]
	if t.Running == t.Latest {
		t.Available = nil
		t.Compared = p.basis(t.Running)
	}
}

func whySkipped(image *Image) string {
	switch {
	case strings.Contains(image.Reference, "@"):
		return "it is pinned to a digest"
	case image.Pushed:
		return "it was built, pushed or imported, so it has no registry"
	case len(image.Digests) == 0:
		return "no service has a recorded digest for it"
	}
	return ""
}

// TagOf returns the Tag of a reference, or nil. The result points into state.
func TagOf(state *release.Updates, reference string) *release.Tag {
	for i := range state.Tags {
		if state.Tags[i].Reference == reference {
			return &state.Tags[i]
		}
	}
	return nil
}

const maxText = 400 // characters

// Clean turns untrusted text into one short, printable line.
func Clean(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) })
	line := []rune(strings.Join(words, " "))
	if len(line) > maxText {
		return string(line[:maxText]) + "…"
	}
	return string(line)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
