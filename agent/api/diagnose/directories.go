package diagnose

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/releaseplan"
)

// failedRevertTime is how long a failed revert is a problem, unless another one follows.
const failedRevertTime = 15 * time.Minute

// addDirectories reports the reverts of directories, their lost snapshots, and the ones that get none. o must
// have the projects' Histories.
func (dg *Diagnoser) addDirectories(ctx context.Context, o *Overview) error {
	for _, row := range dg.Cfg.Consensus.Store().List(directory.Kind, "", "") {
		namespace := row.Key.Namespace
		selected := slices.Contains(o.Namespaces, namespace) && dg.mayListReleases(ctx, namespace)
		if len(o.Namespaces) > 0 && !selected {
			continue
		}
		s, err := object.Shared[directory.State](row)
		if err != nil {
			return err
		}

		dg.addDirectoryRevert(o, s)
		dg.addFailedRevert(o, s)
		dg.addLostDirectories(o, s)
		for _, text := range releaseplan.DirectoryWarnings(backend.DirectoryProblems(s.Unsaved)) {
			o.Notes = append(o.Notes, "in project "+namespace+", "+text)
		}
	}
	return nil
}

func directoryProblem(s *directory.State, topic, summary string) Problem {
	return Problem{ID: s.Namespace + "/" + s.Name + ":" + topic, Namespace: s.Namespace, Summary: summary, Remedy: "skein events -n " + s.Namespace, topic: topic}
}

// revertSubject names a revert in a sentence.
func revertSubject(s *directory.State, r *directory.Revert) string {
	var names []string
	for _, name := range r.Directories {
		names = append(names, releaseplan.DirectoryName(name))
	}
	return "the revert of " + listNames(names) + " in namespace " + s.Namespace
}

// addDirectoryRevert reports a running revert, because its Pods are down until it ends.
func (dg *Diagnoser) addDirectoryRevert(o *Overview, s *directory.State) {
	r := s.Revert
	if r == nil {
		return
	}
	if h := o.projects[s.Namespace]; h != nil && h.Undo != nil && h.Undo.ID == r.Undo {
		return // the undo is reported
	}

	p := directoryProblem(s, "revert", revertSubject(s, r)+" is "+backend.DirectoryRevertStep(r))
	p.Since = r.Since
	p.Transient = r.Problem == "" && dg.Cfg.Now().Sub(r.Since) < startupGrace
	if directories.IsStuck(r) {
		p.Summary = fmt.Sprintf("%s is stuck: %s; the files are partly reverted, so their Pods stay stopped; it continues once the cause is removed",
			revertSubject(s, r), updatestatus.Printable(r.Problem))
		if aside := s.Snapshot(r.SetAside()); aside != nil {
			p.Remedy = inplace.RevertCommand(s.Namespace, r.Directories[0], aside.Name)
			p.Summary += `; to return to the data from before it, run "` + p.Remedy + `"`
		}
	}

	if snapshot := s.Snapshot(r.Snapshot); snapshot != nil {
		for _, node := range snapshot.Nodes {
			p.causes = append(p.causes, nodeDownID(node))
		}
	}
	o.add(p)
}

func (dg *Diagnoser) addFailedRevert(o *Overview, s *directory.State) {
	r := s.LastRevert
	if r == nil || r.Problem == "" || r.Undo != "" { // a failed undo has its own report
		return
	}
	if s.Revert != nil || dg.Cfg.Now().Sub(r.Ended) >= failedRevertTime {
		return
	}

	p := directoryProblem(s, "revert-"+r.Request, revertSubject(s, r)+" has failed: "+updatestatus.Printable(r.Problem))
	p.Since = r.Ended
	p.Final = true
	if snapshot := s.Snapshot(r.Snapshot); snapshot != nil {
		p.Remedy = inplace.RevertCommand(s.Namespace, r.Directories[0], snapshot.Name)
		p.Summary += `; once the cause is removed, run "` + p.Remedy + `"`
	}
	o.add(p)
}

// addLostDirectories adds a note for each cause of lost snapshots, and a notice while it is recent.
func (dg *Diagnoser) addLostDirectories(o *Overview, s *directory.State) {
	type loss struct {
		problem string
		names   []string
		id      string // of the snapshot that was lost last
		at      time.Time
	}

	now := dg.Cfg.Now()
	var losses []*loss
	for _, snapshot := range s.Ready() {
		for _, m := range snapshot.Members {
			if m.Lost.IsZero() || now.Sub(m.Lost) > storage.KeepLostSnapshot {
				continue
			}

			i := slices.IndexFunc(losses, func(l *loss) bool { return l.problem == m.Problem })
			if i < 0 {
				i = len(losses)
				losses = append(losses, &loss{problem: m.Problem})
			}
			l := losses[i]
			l.names = append(l.names, releaseplan.Quote(m.Label)+"@"+snapshot.Name)
			if m.Lost.After(l.at) {
				l.id = snapshot.ID
				l.at = m.Lost
			}
		}
	}

	for _, l := range losses {
		text := fmt.Sprintf("namespace %s can no longer return to %s as of %s: %s", s.Namespace, listNames(l.names), formatTime(l.at), updatestatus.Printable(l.problem))
		o.Notes = append(o.Notes, text)
		if now.Sub(l.at) < noticeAge {
			p := directoryProblem(s, "snapshot-"+l.id, text)
			p.Since = l.at
			o.Notices = append(o.Notices, p)
		}
	}
}
