package project

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A resultPrinter prints one result line for each object of a release, when that result is true.
type resultPrinter struct {
	*release
	m        *manifest.Manifest
	files    []*skeinv1.LocalFiles // that have no result yet
	expected []*skeinv1.Applied
	reruns   map[string]string // see jobs.RerunReasons
	seen     int               // changes of the release so far
}

// printStored prints the results of objects that were written before the release, which then finds them
// unchanged.
func printStored(opt *options.Options, m *manifest.Manifest, stored []*skeinv1.Applied) {
	for _, applied := range stored {
		m.Warned[resource.FormatRef(applied.GetObject())] = true
		opt.PrintResult(applied.GetObject(), applied.GetAction())
	}
}

// printUnchanged prints the objects that the release does not touch, and the namespace, which exists by now.
func (p *resultPrinter) printUnchanged() {
	for _, applied := range p.expected {
		if applied.GetAction() == "unchanged" || applied.GetObject().GetKind() == "namespace" {
			p.print(applied)
		}
	}
}

// printRest prints the results that no message has had.
func (p *resultPrinter) printRest() {
	for _, applied := range p.expected {
		p.print(applied)
	}
}

// forgetKept drops the expected deletions that a finished release has not made.
func (p *resultPrinter) forgetKept(last *skeinv1.ReleaseProgress) {
	p.expected = slices.DeleteFunc(p.expected, func(applied *skeinv1.Applied) bool {
		printed := p.m.Warned[resource.FormatRef(applied.GetObject())+removedSuffix]
		return last.GetDone() && applied.GetAction() == "pruned" && !printed
	})
}

// removedSuffix distinguishes the deletion of an object from its write in Manifest.Warned.
const removedSuffix = " removed"

func (p *resultPrinter) printProgress(progress *skeinv1.ReleaseProgress) {
	for _, result := range progress.GetFiles() {
		p.printFiles(result)
	}

	for ; p.seen < len(progress.GetApplied()); p.seen++ {
		applied := progress.GetApplied()[p.seen]
		p.print(applied)
		if applied.GetAction() == "follows" {
			p.expected = append(p.expected, &skeinv1.Applied{Object: applied.GetObject(), Action: applied.GetAction(), Awaitable: true})
		}
	}
}

func (p *resultPrinter) print(applied *skeinv1.Applied) {
	name := resource.FormatRef(applied.GetObject())
	action := applied.GetAction()
	removed := action == "pruned" || strings.HasPrefix(action, "deleted")

	key := name
	if removed { // a workload can be deleted and then created again
		key += removedSuffix
	}
	if p.m.Warned[key] {
		return
	}
	p.m.Warned[key] = true

	if removed && p.opt.Results.Format != "" {
		return
	}
	if reason := p.reruns[name]; reason != "" {
		jobs.PrintRerun(p.Stdout, name, reason)
	}
	p.opt.PrintResult(applied.GetObject(), action)
}

func (p *resultPrinter) printFiles(result *skeinv1.FileProgress) {
	i := slices.IndexFunc(p.files, func(f *skeinv1.LocalFiles) bool { return f.GetClaim() == result.GetClaim() })
	if i < 0 {
		return
	}
	files := p.files[i]
	p.files = slices.Delete(p.files, i, i+1)

	if result.GetConflict() { // the release has the warning
		fmt.Fprintf(p.Stderr, "hint: %s\n", textutil.Sanitize(p.QualifyHint(files.GetConflictHint())))
		return
	}

	count := localfiles.FilesText(int(result.GetWritten()))
	fmt.Fprintln(p.Stdout, textutil.Sanitize("persistentvolumeclaim/"+files.GetClaim()+" updated from "+files.GetPath()+": "+count))
}

// remaining returns the results, of which only those are awaitable that the watch has not waited for.
func (p *resultPrinter) remaining(last *skeinv1.ReleaseProgress) []*skeinv1.Applied {
	watched := map[string]bool{}
	for _, service := range last.GetServices() {
		if workload := service.GetWorkload(); workload != nil {
			watched[resource.FormatRef(workload)] = true
		}
	}

	for _, applied := range p.expected {
		notDeletedYet := applied.GetAction() == "pruned" && !last.GetDone()
		if watched[resource.FormatRef(applied.GetObject())] || notDeletedYet {
			applied.Awaitable = false
		}
		applied.Generation = 0 // it is that of a dry run
	}
	return p.expected
}
