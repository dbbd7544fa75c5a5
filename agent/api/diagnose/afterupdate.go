package diagnose

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/internal/project/releaseplan"
)

const topicSymptoms = "failing"

// addSymptoms reports the symptoms of a project as one problem. o must have all other problems.
func (dg *Diagnoser) addSymptoms(o *Overview, h *release.History) {
	r := accepted.Serving(h)
	if r == nil || len(r.Symptoms) == 0 {
		return
	}

	name := h.Label(r.Number)
	if accepted.Updated(h) != nil {
		name = "its update to " + name
	}
	var messages []string
	for _, s := range r.Symptoms {
		messages = append(messages, updatestatus.Printable(s.Message))
	}
	details := strings.Join(messages, "; ")

	p := projectProblem(h, topicSymptoms, h.Subject()+" is failing after "+name+"; "+details).causedBy(o.downNodes()...)
	p.Remedy = logsCommand(h.Namespace, r.Symptoms[0].Service)
	p.Since = r.Symptoms[0].Since
	p.Sustained = true
	if !slices.ContainsFunc(r.Symptoms, func(s release.Symptom) bool { return !s.Quiet }) {
		o.Warnings = append(o.Warnings, h.Subject()+" failed after "+name+", but not in the last hour; "+details)
		o.Expected = append(o.Expected, p)
		return
	}

	// After an update, the outages that come and go share the message of the symptoms. Otherwise they
	// have the better explanation.
	for i := range o.Problems {
		switch other := &o.Problems[i]; {
		case other.Namespace != h.Namespace || !interruptsService(other) || !dg.isOutage(other):
		case accepted.Updated(h) != nil:
			other.causes = append(slices.Clone(other.causes), p.ID)
		default:
			p.causes = append(p.causes, other.ID)
		}
	}
	o.add(p)
}

// relateToUpdates connects the failures that have no other cause with their project's last update.
// The causes must be resolved.
func (dg *Diagnoser) relateToUpdates(o *Overview) {
	for i := range o.Problems {
		p := &o.Problems[i]
		h := o.projects[p.Namespace]
		if h == nil || h.Head() == nil || p.Cause != "" || p.Transient || !dg.isOutage(p) {
			continue
		}

		p.Announced = !p.isOfSchedule() && awaitsUpdateNotice(p, h)
		if dg.mayFollowFromUpdate(p, h) {
			p.Remedy, p.Advice = dg.undoAfterOpening(h)
			if !slices.Contains(o.Warnings, p.Advice) {
				o.Warnings = append(o.Warnings, p.Advice)
			}
		}
	}
}

func (dg *Diagnoser) mayFollowFromUpdate(p *Problem, h *release.History) bool {
	r := accepted.Updated(h)
	switch {
	case r == nil, h.Undo != nil, h.Trial.Active():
		return false
	case p.topic == topicSymptoms:
		return true
	case r != h.Head(), dg.Cfg.Now().Sub(r.Ended) >= release.WatchTime:
		return false
	}
	if !p.isOfSchedule() {
		return true
	}

	task, ok := dg.Cfg.Consensus.Store().Get(p.key)
	return ok && observe.FailsOnlySince(task, r.At)
}

// undoAfterOpening describes the way back from accepted.Updated.
func (dg *Diagnoser) undoAfterOpening(h *release.History) (command, advice string) {
	r := accepted.Updated(h)
	event := "passed its trial"
	target := r.Number - 1
	if r.Verdict == "" {
		event = "was installed as an update"
		if good := h.Newest(func(old *release.Release) bool { return old.Number < r.Number && old.Outcome == release.Succeeded }); good != nil {
			target = good.Number
		}
	}

	command, effect := dg.undoTo(h, target)
	return command, fmt.Sprintf(`%s of %s %s at %s and is not undone automatically; "%s" %s`,
		h.Label(r.Number), h.Subject(), event, formatTime(r.Ended), command, effect)
}

// undoTo returns the command that returns a project to a release with as much data as possible, and
// its effect.
func (dg *Diagnoser) undoTo(h *release.History, number int64) (command, effect string) {
	store := dg.Cfg.Consensus.Store()
	var data *release.Data
	if target := h.Numbered(number); target != nil && !history.MoveEndedDataUndo(store, dg.Cfg.Sealer, h, target) {
		data = target.Data
	}
	revision := strconv.FormatInt(number, 10)
	kept, hasDirectory := dg.unsavedData(h.Namespace, data)

	if hasDirectory || object.DataKeptUntil(store, h.Namespace, data).IsZero() {
		missing := "the earlier data"
		if len(kept) > 0 {
			missing += " in " + updatestatus.Printable(listNames(kept))
		}
		return h.Command("undo", "--to-revision", revision), "returns only the code, because there is no snapshot of " + missing + ", so " + releaseplan.MigratedData
	}

	var saved []string
	for _, claim := range data.In(storage.ClaimSaved) {
		saved = append(saved, claim.Claim)
	}
	saved = append(saved, dg.savedDirectories(h.Namespace, data)...)
	setsAside := "sets aside everything written to " + updatestatus.Printable(listNames(saved)) + " since then"
	effect = "returns to the earlier code and data, and " + setsAside
	if len(kept) > 0 {
		effect = "returns to the earlier code and " + setsAside + ", but cannot return " + updatestatus.Printable(listNames(kept))
	}
	return h.Command("undo", "--data", "--to-revision", revision), effect
}

// unsavedData returns the host paths and the claims to which a project writes, and which data, which may
// be nil, does not include. A directory volume among them prevents an undo with data.
func (dg *Diagnoser) unsavedData(namespace string, data *release.Data) (names []string, hasDirectory bool) {
	store := dg.Cfg.Consensus.Store()
	var workloads []object.Object
	for _, kind := range observe.WorkloadKinds {
		for _, row := range store.List(kind, namespace, object.LabelIndex(release.LabelProject, namespace)) {
			if workload, err := object.SharedAny(row); err == nil { // summarize reports the error
				workloads = append(workloads, workload)
			}
		}
	}

	mounts := object.MountsOf(store, workloads...)
	saved := dg.savedDirectories(namespace, data)
	names = slices.DeleteFunc(mounts.WritableHostPaths(), func(name string) bool { return slices.Contains(saved, path.Clean(name)) })
	for _, claim := range mounts.WritableClaims() {
		if entry := data.Claim(claim); entry != nil && entry.State == storage.ClaimSaved {
			continue
		}
		wasUnused := slices.ContainsFunc(dg.directorySnapshot(namespace, data).Named(claim), func(m directory.Member) bool { return m.Quiet })
		if wasUnused || slices.Contains(saved, claim) {
			continue
		}
		names = append(names, claim)
		if pv := dg.SharedVolumeOf(namespace, claim); pv != nil && storage.IsManaged(pv) && !storage.OwnershipOf(pv).Mirrored {
			hasDirectory = true
		}
	}
	return names, hasDirectory
}

// directorySnapshot returns the snapshot of the directories in a release's data. Both may be nil.
func (dg *Diagnoser) directorySnapshot(namespace string, data *release.Data) *directory.Snapshot {
	if !data.DirectoriesAre(storage.ClaimSaved) {
		return nil
	}
	return object.DirectorySnapshot(dg.Cfg.Consensus.Store(), namespace, data.Directories.Snapshot)
}

// savedDirectories returns the directories that can return to a release's data, which may be nil.
func (dg *Diagnoser) savedDirectories(namespace string, data *release.Data) (names []string) {
	for _, m := range dg.directorySnapshot(namespace, data).Saved() {
		if !m.Shared && !slices.Contains(names, m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}
