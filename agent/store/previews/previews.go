// Package previews creates, changes and removes the record that makes a namespace a copy of a
// project. Store.Previews returns its Manager.
package previews

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/projects"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Config holds the dependencies of a Manager.
type Config struct {
	Rows       func() *state.Store
	Now        func() time.Time
	UID        func() string
	Authorizer *authz.Authorizer

	Path    Path
	Removal Removal
}

// Path is the store's write path.
type Path interface {
	Change(ctx context.Context, by request.Writer, opt request.Options, c request.Change) (request.Result, error)
	Run(ctx context.Context, set *request.Set) error
	Transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error
}

// Removal plans deletions; see package removal.
type Removal interface {
	PlanRemoval(row *state.Row, opt request.DeleteOptions) ([]*logv1.Op, error)
}

// A Manager maintains the records of previews.
type Manager struct{ cfg Config }

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg} }

// maxCopyImages limits the shared images that a ProjectCopy lists.
const maxCopyImages = 256

// CopySettings makes a project a copy of another one, or changes a copy.
type CopySettings struct {
	Project string
	// Source may be empty if the project is a copy.
	Source string
	// Claims lists the project's claims for which the source has data. It needs Source.
	Claims      []string
	TTL         time.Duration // 0 keeps the expiry
	AllowEgress *bool         // nil keeps the setting
	Images      []string      // added to those of the record
	DryRun      bool
	// ByProjectToken means that the writer has only a token of the source. The namespace must be new.
	ByProjectToken bool
}

// isPlainApply reports whether the settings come from an apply without any of the flags for previews.
func (c *CopySettings) isPlainApply() bool {
	return c.Source == "" && c.TTL == 0 && c.AllowEgress == nil
}

// A CopyResult describes the side effects of SetCopy.
type CopyResult struct {
	CreatedNamespace bool
	Warning          string
}

// SetCopy stores the settings of a copy, and returns its record. One transaction creates a new copy's
// record, its isolation and, if necessary, its namespace. The caller authorizes the use of both
// projects, and SetCopy the creation of the namespace.
func (m *Manager) SetCopy(ctx context.Context, by request.Writer, settings CopySettings) (record *cluster.ProjectCopy, result CopyResult, err error) {
	if _, exists := m.cfg.Rows().Get(lookup.NamespaceKey(settings.Project)); !exists {
		record, err = m.createCopy(ctx, by, &settings)
		if record != nil || err != nil {
			return record, CopyResult{CreatedNamespace: err == nil}, err
		}
	}

	if settings.ByProjectToken {
		return nil, result, reject.Errorf(reject.Conflict, "try again", "namespace %q has just been created%s", settings.Project, reject.NothingChanged)
	}

	err = m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		row, exists := m.cfg.Rows().Get(lookup.NamespaceKey(settings.Project))
		if !exists {
			return nil, reject.Errorf(reject.Conflict, "try again", "namespace %q has just been deleted%s", settings.Project, reject.NothingChanged)
		}
		if err := lookup.CheckNamespace(m.cfg.Rows(), settings.Project, nil); err != nil {
			return nil, err
		}

		var version uint64
		var err error
		record, version, err = m.planCopy(&settings, row.UID)
		if err != nil {
			return nil, err
		}
		if settings.isPlainApply() {
			result.Warning = takeOver(by, record)
		}
		if settings.DryRun {
			return nil, nil
		}

		return m.putCopy(record, version)
	})

	return record, result, err
}

// createCopy is SetCopy for a namespace that does not exist. It returns no record if another request
// has created the namespace first.
func (m *Manager) createCopy(ctx context.Context, by request.Writer, settings *CopySettings) (*cluster.ProjectCopy, error) {
	if problems := validation.IsDNS1123Label(settings.Project); len(problems) > 0 {
		return nil, reject.Errorf(reject.Invalid, "", "%.300q is not a valid project name: %s", settings.Project, problems[0])
	}

	var record *cluster.ProjectCopy
	change := request.Change{Key: lookup.NamespaceKey(settings.Project)}
	change.Edit = func(live object.Object) (object.Object, error) {
		record = nil
		if live != nil {
			return nil, nil
		}

		ns := &corev1.Namespace{ObjectMeta: m.newCopyMeta("", settings.Project)}
		planned, _, err := m.planCopy(settings, string(ns.UID))
		if err != nil {
			return nil, err
		}
		if settings.ByProjectToken {
			err = m.delegateCopy(ns, planned)
		} else {
			err = request.CheckApply(by, change.Key, false)
		}
		if err != nil {
			return nil, err
		}

		record = planned
		record.OwnsNamespace = true
		annotateCopy(ns, record)
		object.Default(ns)

		return ns, nil
	}
	change.Also = func(result *request.Result) ([]*logv1.Op, error) {
		if record == nil {
			return nil, nil
		}

		// After a conflict, the namespace may be the one that webhooks saw in an earlier attempt.
		record.NamespaceUID = string(result.Object.GetUID())

		return m.putCopy(record, 0)
	}

	if _, err := m.cfg.Path.Change(ctx, by, request.Options{DryRun: settings.DryRun}, change); err != nil {
		return nil, err
	}

	return record, nil
}

func (m *Manager) newCopyMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: namespace, Name: name, UID: types.UID(m.cfg.UID()), Generation: 1,
		CreationTimestamp: metav1.NewTime(m.cfg.Now()).Rfc3339Copy(),
	}
}

// planCopy returns the record that results from settings, and the version of the stored one.
func (m *Manager) planCopy(settings *CopySettings, namespaceUID string) (*cluster.ProjectCopy, uint64, error) {
	record, version, err := object.ProjectCopyOf(m.cfg.Rows(), settings.Project)

	switch {
	case err != nil:
		return nil, 0, err
	case record == nil:
		if err := m.checkNewCopy(settings); err != nil {
			return nil, 0, err
		}
		record = &cluster.ProjectCopy{ObjectMeta: m.newCopyMeta("", settings.Project), Source: settings.Source, NamespaceUID: namespaceUID}
	case record.Expired || record.NamespaceUID != namespaceUID:
		return nil, 0, projects.CopyEndedError(settings.Project)
	case settings.Source != "" && settings.Source != record.Source:
		return nil, 0, reject.Errorf(reject.Refused, "choose another project name with -p",
			"project %s is a copy of %s, not of %s%s", settings.Project, record.Source, settings.Source, reject.NothingChanged)
	}

	if settings.Source != "" {
		if record.Unfilled, err = m.ClaimsWithoutData(record, settings.Claims); err != nil {
			return nil, 0, err
		}
	}
	if settings.TTL > 0 {
		at := metav1.NewTime(m.cfg.Now().Add(settings.TTL)).Rfc3339Copy()
		record.Expiry = &cluster.CopyExpiry{ID: m.cfg.UID(), Remaining: settings.TTL, At: at}
	}
	if settings.AllowEgress != nil {
		record.AllowEgress = *settings.AllowEgress
	}
	for _, image := range settings.Images {
		if !slices.Contains(record.Images, image) && len(record.Images) < maxCopyImages {
			record.Images = append(record.Images, image)
		}
	}

	return record, version, nil
}

const otherNameHint = "choose a new project name with -p"

func (m *Manager) checkNewCopy(settings *CopySettings) error {
	project := settings.Project
	_, sourceExists := m.cfg.Rows().Get(lookup.NamespaceKey(settings.Source))

	switch {
	case settings.Source == "":
		return reject.Errorf(reject.Refused, "to run a copy of a project, add --data-from PROJECT and a new name with -p",
			"project %s is not a copy, so it can neither expire nor be isolated%s", project, reject.NothingChanged)
	case settings.Source == project:
		return reject.Errorf(reject.Invalid, otherNameHint, "project %s cannot be a copy of itself%s", project, reject.NothingChanged)
	case !sourceExists && settings.Source != metav1.NamespaceDefault:
		return reject.Errorf(reject.NotFound, `list the projects with "skein get namespaces"`, "project %q not found%s", settings.Source, reject.NothingChanged)
	}

	return m.checkCopyTarget(project)
}

// checkCopyTarget rejects a project that has anything to lose, because a copy's expiry deletes all of
// its workloads and volumes.
func (m *Manager) checkCopyTarget(project string) error {
	if project == metav1.NamespaceDefault || project == ingress.SystemNamespace || slices.Contains(core.KubernetesNamespaces, project) {
		return reject.Errorf(reject.Refused, otherNameHint, "namespace %s cannot be a copy%s", project, reject.NothingChanged)
	}

	volumes, err := m.volumesOfNamespace(project)
	if err != nil {
		return err
	}
	var deleted []string
	for _, v := range volumes {
		claim := v.Spec.ClaimRef.Name
		if !slices.Contains(deleted, claim) {
			deleted = append(deleted, claim)
		}
		if _, released := storage.KeptUntil(v); !released {
			return reject.Errorf(reject.Refused, otherNameHint, "project %s already has data in persistentvolumeclaim/%s%s", project, claim, reject.NothingChanged)
		}
	}
	if len(deleted) > 0 {
		slices.Sort(deleted)
		remove := "skein volume rm " + strings.Join(deleted, " ") + " -n " + project + " --now"
		return reject.Errorf(reject.Refused, otherNameHint+`, or permanently delete that data with "`+remove+`"`,
			"project %s still has the data of the deleted persistentvolumeclaim/%s%s", project, strings.Join(deleted, ", "), reject.NothingChanged)
	}

	// After a restore or a recovery, a claim names a volume whose data has yet to return.
	for _, row := range m.cfg.Rows().List(object.KindPersistentVolumeClaim, project, "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		if claim.Spec.VolumeName != "" {
			return reject.Errorf(reject.Refused, otherNameHint, "project %s is waiting for the data of persistentvolumeclaim/%s%s", project, claim.Name, reject.NothingChanged)
		}
	}

	for _, row := range m.cfg.Rows().List(state.AllKinds, project, "") {
		if lookup.RunsOrRoutes(row.Key.Kind) {
			return reject.Errorf(reject.Refused, otherNameHint, "project %s is not a copy, and already has %s/%s%s", project, describe.Singular(row.Key), row.Key.Name, reject.NothingChanged)
		}
	}

	return nil
}

// volumesOfNamespace returns the volumes of a namespace's present and former claims, except those
// whose data is being deleted.
func (m *Manager) volumesOfNamespace(namespace string) ([]*corev1.PersistentVolume, error) {
	var volumes []*corev1.PersistentVolume

	for _, row := range m.cfg.Rows().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Namespace == namespace && v.DeletionTimestamp == nil {
			volumes = append(volumes, v)
		}
	}

	return volumes, nil
}

// ClaimsWithoutData returns those claims of a copy that have no data, and would get none back if they
// were recreated.
func (m *Manager) ClaimsWithoutData(record *cluster.ProjectCopy, claims []string) ([]string, error) {
	volumes, err := m.volumesOfNamespace(record.Name)
	if err != nil {
		return nil, err
	}

	hasData := map[string]bool{}
	for _, v := range volumes {
		claim := v.Spec.ClaimRef.Name
		// A volume stays new for a moment after its first use, but no Pod can use an unfilled claim.
		empty := storage.OwnershipOf(v).New && slices.Contains(record.Unfilled, claim)
		if !empty && !storage.Discarded(v) {
			hasData[claim] = true
		}
	}

	return slices.DeleteFunc(slices.Clone(claims), func(claim string) bool { return hasData[claim] }), nil
}

// UpdateCopy changes the record of a copy. edit reports whether it has changed anything, and is called
// again after a conflict.
func (m *Manager) UpdateCopy(ctx context.Context, project string, edit func(*cluster.ProjectCopy) bool) error {
	return m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		record, version, err := object.ProjectCopyOf(m.cfg.Rows(), project)
		if err != nil {
			return nil, err
		}
		if record == nil {
			return nil, reject.Errorf(reject.NotFound, "", "project %s is not a copy", project)
		}
		if !edit(record) {
			return nil, nil
		}

		return m.putCopy(record, version)
	})
}

// putCopy returns the operations that store a record, and show it on its namespace if that exists.
func (m *Manager) putCopy(record *cluster.ProjectCopy, version uint64) ([]*logv1.Op, error) {
	shown, err := m.showCopy(record.Name, record.NamespaceUID, record)
	if err != nil {
		return nil, err
	}

	ops, err := m.putCopyRecord(record, version)

	return append(shown, ops...), err
}

// putCopyRecord is putCopy for a transaction that writes the namespace itself. A new record comes with
// a limit that allows no traffic, which the leader then widens. Every node therefore receives a limit
// before any Pod of the copy.
func (m *Manager) putCopyRecord(record *cluster.ProjectCopy, version uint64) ([]*logv1.Op, error) {
	put, err := object.Put(record, version)
	if err != nil {
		return nil, err
	}

	ops := []*logv1.Op{put}
	if version != 0 {
		return ops, nil
	}

	limit := &object.ResolvedNetworkPolicy{ObjectMeta: m.newCopyMeta(record.Name, networking.EgressLimitName)}
	limit.Spec = networking.EgressLimit()
	stale, _ := m.cfg.Rows().Get(object.KeyOf(limit))
	put, err = object.Put(limit, lookup.VersionOf(stale))

	return append(ops, put), err
}

// showCopy returns the operation that brings the annotations of a namespace up to date, if there is
// one with that UID. record may be nil.
func (m *Manager) showCopy(name, uid string, record *cluster.ProjectCopy) ([]*logv1.Op, error) {
	row, exists := m.cfg.Rows().Get(lookup.NamespaceKey(name))
	if !exists || row.UID != uid {
		return nil, nil
	}

	ns, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return nil, err
	}

	before := maps.Clone(ns.Annotations)
	annotateCopy(ns, record)
	if maps.Equal(before, ns.Annotations) {
		return nil, nil
	}

	op, err := object.Put(ns, row.Version)

	return []*logv1.Op{op}, err
}

// annotateCopy sets the annotations that describe record, or removes them if record is nil.
func annotateCopy(ns *corev1.Namespace, record *cluster.ProjectCopy) {
	delete(ns.Annotations, core.AnnotationCopyOf)
	delete(ns.Annotations, core.AnnotationExpires)
	if record == nil {
		return
	}

	metav1.SetMetaDataAnnotation(&ns.ObjectMeta, core.AnnotationCopyOf, record.Source)
	if record.Expiry != nil {
		ns.Annotations[core.AnnotationExpires] = record.Expiry.At.UTC().Format(time.RFC3339)
	}
}
