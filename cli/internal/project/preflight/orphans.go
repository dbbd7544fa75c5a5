package preflight

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// CheckOrphans warns about the services that are still running but are no longer in the file. It
// refuses to start a service next to an orphan whose data it takes over, as after a rename.
func CheckOrphans(opt *options.Options, project *compose.Manifest, existing []live.Workload) error {
	names := orphans(project, existing)
	if len(names) == 0 {
		return nil
	}
	prune := opt.ApplyCommand("--prune")

	found, err := findSuccessor(project, existing, names)
	if err != nil {
		return err
	}
	if found != nil {
		storage := "the claim " + found.mount.Claim
		if found.mount.HostPath != "" {
			storage = found.mount.HostPath
		}
		return clierr.Failed(`run "`+prune+`" to delete the orphan first and keep the data; to run both, keep both in the file`,
			"the new service %s and the orphan service %s would both write to %s at %s, which corrupts a database; nothing was changed",
			found.service, found.orphan, storage, found.mount.Target)
	}

	hint := opt.Session.Qualify(`run "` + prune + `" to delete these services and keep their volumes`)
	fmt.Fprintf(opt.Session.Stderr, "warning: found orphan services that are no longer in the file but are still running: %s\nhint: %s\n",
		textutil.Sanitize(strings.Join(names, ", ")), textutil.Sanitize(hint))
	return nil
}

// A successor is a new service that writes to the same claim or host path as an orphan, at the same path.
type successor struct {
	service, orphan string
	mount           live.Mount
}

// findSuccessor returns a successor of one of the named orphans, or nil. It ignores stopped orphans,
// services that run to completion, and claims that are meant to have several writers.
func findSuccessor(project *compose.Manifest, existing []live.Workload, names []string) (*successor, error) {
	var written []successor // without a service
	for _, w := range existing {
		stopped := w.Replicas != nil && *w.Replicas == 0
		if !slices.Contains(names, w.Name) || w.Scheduled || stopped {
			continue
		}
		var stored live.Templated
		if err := json.Unmarshal([]byte(w.Text), &stored); err != nil {
			return nil, fmt.Errorf("read the mounts of %s: %w", w.Name, err)
		}
		for _, m := range live.Mounts(&stored.Spec.Template.Spec) {
			if expectsOneWriter(project, m) {
				written = append(written, successor{orphan: w.Name, mount: m})
			}
		}
	}

	for _, o := range project.Objects {
		exists := slices.ContainsFunc(existing, func(w live.Workload) bool { return w.Name == o.Name() })
		if o.Service == "" || exists || o.IsJob() || o.IsScheduled() {
			continue
		}
		template, err := live.TemplateOf(o)
		if err != nil {
			return nil, err
		}
		for _, m := range live.Mounts(&template.Spec) {
			i := slices.IndexFunc(written, func(w successor) bool {
				sameStorage := w.mount.Claim == m.Claim && w.mount.HostPath == m.HostPath
				return sameStorage && w.mount.SubPath == m.SubPath && w.mount.Target == m.Target
			})
			if i >= 0 && !m.ReadOnly {
				written[i].service = o.Service
				return &written[i], nil
			}
		}
	}
	return nil, nil
}

// expectsOneWriter reports whether a mount writes to data that is not meant to be shared.
func expectsOneWriter(project *compose.Manifest, m live.Mount) bool {
	switch {
	case m.ReadOnly:
		return false
	case m.HostPath != "":
		return !inplace.BelongsToHost(m.HostPath, "/")
	}
	return m.Claim != "" && !project.AllowsManyWriters(m.Claim)
}
