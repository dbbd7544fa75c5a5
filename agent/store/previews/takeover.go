package previews

import (
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store/internal/request"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A token of the project shop can create the preview shop-api before another user deploys a project of
// that name. That user takes the preview over: the token must not read, change or expire the project.

// takeOver ends the rights of the source's tokens in a preview, unless the writer has such a token. It
// returns a warning, or "" if the record is unchanged.
func takeOver(by request.Writer, record *cluster.ProjectCopy) string {
	if record.SourceUID == "" || record.Expired || hasTokenOf(by, record.Source) {
		return ""
	}

	warning := revokeSourceTokens(record)
	readSource := authz.Action("get", "", "persistentvolumeclaims/data").In(record.Source, "")
	mayKeepData := by.Can != nil && by.Can(readSource) == nil
	if record.Expiry != nil && mayKeepData {
		record.Expiry = nil
		warning += "; it no longer expires"
	}
	return warning
}

func hasTokenOf(by request.Writer, project string) bool {
	if by.User == nil {
		return false
	}
	groups := by.User.GetGroups()
	return slices.Contains(groups, authz.RoleGroup("edit", project)) || slices.Contains(groups, authz.RoleGroup("admin", project))
}

// revokeSourceTokens reverses delegateCopy, and returns a warning.
func revokeSourceTokens(record *cluster.ProjectCopy) string {
	record.SourceUID = ""
	return "namespace " + record.Name + " is a preview that a token of " + record.Source + " created; the tokens of " + record.Source +
		" lose their rights there, but it stays isolated, and the objects and data that they put there remain"
}

// TakeOverCopies adds to ops the takeover of the previews to which a set deploys an application.
func (m *Manager) TakeOverCopies(set *request.Set, ops []*logv1.Op) ([]*logv1.Op, error) {
	writes := func(kind, name string) bool {
		return slices.ContainsFunc(ops, func(op *logv1.Op) bool { return op.GetKey().GetKind() == kind && op.GetKey().GetName() == name })
	}

	for _, w := range set.Writes {
		if !deploysApplication(w) || writes(cluster.KindProjectCopy, w.Key.Namespace) {
			continue
		}
		record, version, err := object.ProjectCopyOf(m.cfg.Rows(), w.Key.Namespace)
		if err != nil {
			return nil, err
		}
		if record == nil {
			continue
		}
		warning := takeOver(w.By, record)
		if warning == "" {
			continue
		}

		put := m.putCopy
		if writes(object.KindNamespace, record.Name) {
			put = m.putCopyRecord
		}
		more, err := put(record, version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, more...)
		w.Result.Warnings = append(w.Result.Warnings, warning)
	}
	return ops, nil
}

// deploysApplication reports whether a user creates a lasting workload without a Compose file. SetCopy
// handles Compose files, and RestoreCopy handles restores.
func deploysApplication(w *request.Write) bool {
	requested := w.By.Source == request.FromCommand || w.By.Source == request.FromKubernetes
	creates := w.Before == nil && w.Dirty && w.Next != nil
	if !requested || w.By.Account || !creates {
		return false
	}

	k := object.KindsByName[w.Key.Kind]
	if k == nil {
		return false
	}
	isScheduled := k.Runs != nil
	isLasting := k.Pods.RollOut == kind.Yes || isScheduled
	return isLasting && w.Next.GetLabels()[release.LabelProject] != w.Key.Namespace
}
