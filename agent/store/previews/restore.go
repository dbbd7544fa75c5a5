package previews

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/projects"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RestoreKept must be called for each existing object that a restore does not write. If that is a
// namespace, it still has to be isolated like the saved one, and must not expire unless that was a copy.
func (m *Manager) RestoreKept(ctx context.Context, by request.Writer, saved *manifest.Saved, dryRun bool) (warnings []string, _ error) {
	if saved.Kind.Name != object.KindNamespace {
		return nil, nil
	}

	draft := func(_ context.Context, w *request.Write) error {
		if w.Before == nil {
			return nil
		}

		live, err := lookup.DecodeLive(w.Unsealed)
		if err != nil {
			return err
		}
		w.SetNext(live, manifest.Unchanged)

		return m.RestoreCopy(w, saved)
	}

	set := request.NewSet(by.From(request.FromRestore), request.Options{DryRun: dryRun}, request.Change{Key: saved.Key(), Draft: draft})
	if err := m.cfg.Path.Run(ctx, set); err != nil {
		return nil, err
	}

	return set.Results()[0].Warnings, nil
}

// A RestoredCopy is a namespace into which a restore writes the objects of another one.
type RestoredCopy struct {
	Namespace, Source string
	AllowEgress       bool
	Created           bool // by this restore
	DryRun            bool
}

// IsolateCopy limits the egress of a restored copy like that of a preview. A namespace with a project of its
// own cannot be isolated, so it is refused unless egress is allowed.
func (m *Manager) IsolateCopy(ctx context.Context, c RestoredCopy) error {
	return m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		row, exists := m.cfg.Rows().Get(lookup.NamespaceKey(c.Namespace))
		if !exists && c.DryRun {
			return nil, nil
		}
		if !exists {
			return nil, reject.Errorf(reject.Conflict, "try again", "namespace %q has just been deleted", c.Namespace)
		}

		record, version, err := object.ProjectCopyOf(m.cfg.Rows(), c.Namespace)
		if err != nil {
			return nil, err
		}

		inUse := record == nil && !c.Created && m.checkCopyTarget(c.Namespace) != nil
		switch {
		case inUse && c.AllowEgress:
			return nil, nil
		case inUse:
			return nil, reject.Errorf(reject.Refused, "restore into a new namespace; or add --allow-egress, with which the copy can reach "+c.Source+" and the outside",
				"namespace %s is in use and is not a copy, so the restored workloads cannot be isolated%s", c.Namespace, reject.NothingChanged)
		case c.DryRun:
			return nil, nil
		case record == nil:
			record = &cluster.ProjectCopy{ObjectMeta: m.newCopyMeta("", c.Namespace), Source: c.Source, NamespaceUID: row.UID, OwnsNamespace: c.Created}
		}

		if record.Source != c.Source {
			record.Source = c.Source
			record.SourceUID = "" // the tokens of the earlier source must not read this data
		}
		record.AllowEgress = c.AllowEgress
		return m.putCopy(record, version)
	})
}

// RestoreCopy adjusts the restore of a namespace that was a copy when it was saved, or is one now. It
// never sets an expiry, because a backup must not be able to delete anything.
func (m *Manager) RestoreCopy(w *request.Write, saved *manifest.Saved) error {
	ns, ok := w.Next.(*corev1.Namespace)
	if !ok || ns.DeletionTimestamp != nil {
		return nil
	}

	record, version, err := object.ProjectCopyOf(m.cfg.Rows(), ns.Name)
	if err != nil {
		return err
	}

	// A restore that turns a copy into its source is meant to replace that project.
	source := saved.Original().GetAnnotations()[core.AnnotationCopyOf]
	wasCopy := len(validation.IsDNS1123Label(source)) == 0 && source != ns.Name

	switch {
	case wasCopy && record == nil:
		m.isolateRestored(w, ns, source)
	case record != nil && source != record.Source && w.Before != nil:
		return m.protectRestored(w, ns, record, version)
	}

	return nil
}

// isolateRestored makes a restored namespace a copy again. An existing namespace qualifies if it is
// empty, as an expiry leaves one that is older than its copy.
func (m *Manager) isolateRestored(w *request.Write, ns *corev1.Namespace, source string) {
	exists := w.Before != nil
	if exists && m.checkCopyTarget(ns.Name) != nil {
		w.Result.Warnings = append(w.Result.Warnings, describe.Key(w.Key)+" was a copy of "+source+", but has another project now; the restored workloads are not isolated")
		return
	}

	record := &cluster.ProjectCopy{ObjectMeta: m.newCopyMeta("", ns.Name), Source: source, NamespaceUID: string(ns.UID), OwnsNamespace: !exists}
	annotateCopy(ns, record)
	if exists {
		w.SetNext(ns, manifest.Configured)
	}

	w.Result.Warnings = append(w.Result.Warnings, describe.Key(w.Key)+" is a copy of "+source+"; it stays isolated, but no longer expires")
	w.Also = func(*request.Result) ([]*logv1.Op, error) { return m.putCopyRecord(record, 0) }
}

// protectRestored protects another project that is restored into a copy's namespace from the copy's
// expiry, and from the tokens of its source.
func (m *Manager) protectRestored(w *request.Write, ns *corev1.Namespace, record *cluster.ProjectCopy, version uint64) error {
	if record.Expiry == nil && record.SourceUID == "" {
		return nil
	}
	if record.Expired {
		return projects.CopyEndedError(ns.Name)
	}

	if record.SourceUID != "" {
		w.Result.Warnings = append(w.Result.Warnings, revokeSourceTokens(record))
	}
	record.Expiry = nil
	annotateCopy(ns, record)
	w.SetNext(ns, manifest.Configured)
	w.Result.Warnings = append(w.Result.Warnings, describe.Key(w.Key)+" has become a copy of "+record.Source+
		" since it was saved; it no longer expires, but stays isolated unless you delete it and restore it again")
	w.Also = func(*request.Result) ([]*logv1.Op, error) { return m.putCopyRecord(record, version) }

	return nil
}
