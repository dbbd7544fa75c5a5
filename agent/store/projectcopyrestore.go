package store

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RestoreKept must be called for each existing object that a restore does not write. If that is a
// namespace, it still has to be isolated like the saved one, and must not expire unless that was a copy.
func (s *Store) RestoreKept(ctx context.Context, by Writer, saved *manifest.Saved, dryRun bool) (warnings []string, _ error) {
	if saved.Kind.Name != object.KindNamespace {
		return nil, nil
	}

	draft := func(_ context.Context, w *write) error {
		if w.before == nil {
			return nil
		}

		live, err := decodeLive(w.unsealed)
		if err != nil {
			return err
		}
		w.setNext(live, manifest.Unchanged)

		return s.restoreCopy(w, saved)
	}

	set := newChangeSet(by.From(FromRestore), Options{DryRun: dryRun}, Change{Key: saved.Key(), draft: draft})
	if err := s.run(ctx, set); err != nil {
		return nil, err
	}

	return set.results()[0].Warnings, nil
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
func (s *Store) IsolateCopy(ctx context.Context, c RestoredCopy) error {
	return s.transact(ctx, func() ([]*logv1.Op, error) {
		row, exists := s.state().Get(namespaceKey(c.Namespace))
		if !exists && c.DryRun {
			return nil, nil
		}
		if !exists {
			return nil, errorf(Conflict, "try again", "namespace %q has just been deleted", c.Namespace)
		}

		record, version, err := object.ProjectCopyOf(s.state(), c.Namespace)
		if err != nil {
			return nil, err
		}

		inUse := record == nil && !c.Created && s.checkCopyTarget(c.Namespace) != nil
		switch {
		case inUse && c.AllowEgress:
			return nil, nil
		case inUse:
			return nil, errorf(Refused, "restore into a new namespace; or add --allow-egress, with which the copy can reach "+c.Source+" and the outside",
				"namespace %s is in use and is not a copy, so the restored workloads cannot be isolated%s", c.Namespace, nothingChanged)
		case c.DryRun:
			return nil, nil
		case record == nil:
			record = &cluster.ProjectCopy{ObjectMeta: s.newCopyMeta("", c.Namespace), Source: c.Source, NamespaceUID: row.UID, OwnsNamespace: c.Created}
		}

		if record.Source != c.Source {
			record.Source = c.Source
			record.SourceUID = "" // the tokens of the earlier source must not read this data
		}
		record.AllowEgress = c.AllowEgress
		return s.putCopy(record, version)
	})
}

// restoreCopy adjusts the restore of a namespace that was a copy when it was saved, or is one now. It
// never sets an expiry, because a backup must not be able to delete anything.
func (s *Store) restoreCopy(w *write, saved *manifest.Saved) error {
	ns, ok := w.next.(*corev1.Namespace)
	if !ok || ns.DeletionTimestamp != nil {
		return nil
	}

	record, version, err := object.ProjectCopyOf(s.state(), ns.Name)
	if err != nil {
		return err
	}

	// A restore that turns a copy into its source is meant to replace that project.
	source := saved.Original().GetAnnotations()[core.AnnotationCopyOf]
	wasCopy := len(validation.IsDNS1123Label(source)) == 0 && source != ns.Name

	switch {
	case wasCopy && record == nil:
		s.isolateRestored(w, ns, source)
	case record != nil && source != record.Source && w.before != nil:
		return s.protectRestored(w, ns, record, version)
	}

	return nil
}

// isolateRestored makes a restored namespace a copy again. An existing namespace qualifies if it is
// empty, as an expiry leaves one that is older than its copy.
func (s *Store) isolateRestored(w *write, ns *corev1.Namespace, source string) {
	exists := w.before != nil
	if exists && s.checkCopyTarget(ns.Name) != nil {
		w.result.Warnings = append(w.result.Warnings, describeKey(w.Key)+" was a copy of "+source+", but has another project now; the restored workloads are not isolated")
		return
	}

	record := &cluster.ProjectCopy{ObjectMeta: s.newCopyMeta("", ns.Name), Source: source, NamespaceUID: string(ns.UID), OwnsNamespace: !exists}
	annotateCopy(ns, record)
	if exists {
		w.setNext(ns, manifest.Configured)
	}

	w.result.Warnings = append(w.result.Warnings, describeKey(w.Key)+" is a copy of "+source+"; it stays isolated, but no longer expires")
	w.Also = func(*Result) ([]*logv1.Op, error) { return s.putCopyRecord(record, 0) }
}

// protectRestored protects another project that is restored into a copy's namespace from the copy's
// expiry, and from the tokens of its source.
func (s *Store) protectRestored(w *write, ns *corev1.Namespace, record *cluster.ProjectCopy, version uint64) error {
	if record.Expiry == nil && record.SourceUID == "" {
		return nil
	}
	if record.Expired {
		return copyEndedError(ns.Name)
	}

	if record.SourceUID != "" {
		w.result.Warnings = append(w.result.Warnings, revokeSourceTokens(record))
	}
	record.Expiry = nil
	annotateCopy(ns, record)
	w.setNext(ns, manifest.Configured)
	w.result.Warnings = append(w.result.Warnings, describeKey(w.Key)+" has become a copy of "+record.Source+
		" since it was saved; it no longer expires, but stays isolated unless you delete it and restore it again")
	w.Also = func(*Result) ([]*logv1.Op, error) { return s.putCopyRecord(record, version) }

	return nil
}
