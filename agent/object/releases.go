package object

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/depgraph"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// ProjectHistoryKey returns the key of the History of a namespace's Compose project.
func ProjectHistoryKey(namespace string) state.Key {
	return state.Key{Kind: release.KindHistory, Namespace: namespace, Name: release.ProjectHistory}
}

// ClosureKey returns the key of the Closure of a namespace's Compose project.
func ClosureKey(namespace string) state.Key {
	return state.Key{Kind: release.KindClosure, Namespace: namespace, Name: release.ProjectHistory}
}

// UpdatesKey returns the key of the Updates of a namespace's Compose project.
func UpdatesKey(namespace string) state.Key {
	return state.Key{Kind: release.KindUpdates, Namespace: namespace, Name: release.ProjectHistory}
}

// OnTrial reports whether a namespace's Compose project has an active trial. It decodes nothing.
func OnTrial(store Getter, namespace string) bool {
	row, ok := store.Get(ProjectHistoryKey(namespace))
	return ok && slices.Contains(row.Index, release.IndexTrial)
}

// DeploymentHistoryKey returns the key of a Deployment's History.
func DeploymentHistoryKey(namespace, name string) state.Key {
	return state.Key{Kind: release.KindHistory, Namespace: namespace, Name: release.DeploymentHistory(name)}
}

// ReadHistory returns a History. If it does not exist, the result is empty and has no UID.
func ReadHistory(store Getter, key state.Key) (*release.History, error) {
	if row, ok := store.Get(key); ok {
		return Decode[release.History](row)
	}
	h := &release.History{}
	h.Namespace = key.Namespace
	h.Name = key.Name
	return h, nil
}

// HistoryOf is like ReadHistory for a Deployment. It ignores the records of an earlier Deployment
// with the same name.
func HistoryOf(store Getter, d *appsv1.Deployment) (*release.History, error) {
	h, err := ReadHistory(store, DeploymentHistoryKey(d.Namespace, d.Name))
	if err != nil || h.DeploymentUID == d.UID {
		return h, err
	}
	return &release.History{ObjectMeta: h.ObjectMeta, DeploymentUID: d.UID}, nil
}

// StoppedBy returns the History whose undo or run keeps a workload from creating Pods, or nil. It
// decodes nothing unless one of them may do so.
func StoppedBy(store Getter, workload Object) (*release.History, error) {
	mayStop := func(key state.Key) bool {
		row, ok := store.Get(key)
		if !ok {
			return false
		}
		return slices.Contains(row.Index, release.IndexUndo) || slices.Contains(row.Index, release.IndexStopped)
	}

	if d, ok := workload.(*appsv1.Deployment); ok && mayStop(DeploymentHistoryKey(d.Namespace, d.Name)) {
		if h, err := HistoryOf(store, d); err != nil || h.Undo != nil {
			return h, err
		}
	}

	key := ProjectHistoryKey(workload.GetNamespace())
	template, ok := PodTemplateOf(workload)
	if !ok || !mayStop(key) {
		return nil, nil
	}
	h, err := ReadHistory(store, key)
	if err != nil || !h.KeepsStopped(template.Meta.Labels) {
		return nil, err
	}
	return h, nil
}

// ReleaseJudges reports whether a release decides about a workload's failure instead of its controller.
// That is so during a trial, and while a release that has changed only the workload's local files waits
// for the result. An earlier revision would not fix a failure that those files cause.
func ReleaseJudges(store Getter, workload Object) (bool, error) {
	h, err := ReadHistory(store, ProjectHistoryKey(workload.GetNamespace()))
	if err != nil {
		return false, err
	}
	if h.Trial.Stage() != "" {
		return workload.GetLabels()[release.LabelProject] == h.Namespace, nil
	}
	if !h.Run.Active() {
		return false, nil
	}

	step := h.Run.Step(workload.GetLabels()[release.LabelService])
	if step == nil || step.Workload.Name != workload.GetName() {
		return false, nil
	}
	return len(step.Files) > 0 && !step.NewProgram && !step.Unproven, nil
}

// restartAnnotations are the annotations of a Pod template that only restart its Pods.
var restartAnnotations = []string{AnnotationRestarted, "kubectl.kubernetes.io/restartedAt"}

// ProgramHash is like TemplateHash, but a restart does not change it.
func ProgramHash(template PodTemplate) string {
	t := corev1.PodTemplateSpec{ObjectMeta: *template.Meta, Spec: *template.Spec}
	t.Annotations = maps.Clone(t.Annotations)
	for _, key := range restartAnnotations {
		delete(t.Annotations, key)
	}
	return TemplateHash(&t)
}

// DigestsByReference returns the digests to which a Compose service's images are pinned.
func DigestsByReference(annotations map[string]string) map[string]string {
	return parseDigests(annotations[AnnotationImageDigests])
}

// Mounts lists the lasting storage that Pods mount. The values are true for writable mounts.
type Mounts struct {
	Claims    map[string]bool
	HostPaths map[string]bool
}

// MountsOf returns the mounts of workloads. It includes the claims of further replicas, unless store is
// nil.
func MountsOf(store *state.Store, workloads ...Object) Mounts {
	m := Mounts{Claims: map[string]bool{}, HostPaths: map[string]bool{}}
	for _, workload := range workloads {
		if template, ok := PodTemplateOf(workload); ok {
			m.add(store, workload.GetNamespace(), template)
		}
	}
	return m
}

func (m Mounts) add(store *state.Store, namespace string, template PodTemplate) {
	written := map[string]bool{}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		for _, mount := range c.VolumeMounts {
			written[mount.Name] = written[mount.Name] || !mount.ReadOnly
		}
	}

	options, _ := mountopts.Parse(template.Meta.Annotations[mountopts.Annotation]) // the node reports errors
	for _, v := range template.Spec.Volumes {
		if path := v.HostPath; path != nil && (path.Type == nil || *path.Type != corev1.HostPathSocket && *path.Type != corev1.HostPathCharDev) {
			m.HostPaths[path.Path] = m.HostPaths[path.Path] || written[v.Name]
		}
		source := v.PersistentVolumeClaim
		if source == nil {
			continue
		}

		for index := 0; ; index++ {
			name := mountopts.ReplicaClaim(source.ClaimName, index)
			isReplica := options[v.Name].PerReplica && hasClaim(store, namespace, name)
			if index > 0 && !isReplica {
				break
			}
			m.Claims[name] = m.Claims[name] || written[v.Name] && !source.ReadOnly
		}
	}
}

func hasClaim(store *state.Store, namespace, name string) bool {
	if store == nil {
		return false
	}

	_, exists := store.Get(state.Key{Kind: KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	return exists
}

// WritableClaims returns the sorted names of the claims that are mounted writable.
func (m Mounts) WritableClaims() []string { return trueKeys(m.Claims) }

// WritableHostPaths returns the sorted host paths that are mounted writable.
func (m Mounts) WritableHostPaths() []string { return trueKeys(m.HostPaths) }

// Writable reports whether anything is mounted writable.
func (m Mounts) Writable() bool { return len(m.WritableClaims())+len(m.WritableHostPaths()) > 0 }

func trueKeys(set map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(set)), func(key string) bool { return !set[key] })
}

// MirrorOf returns the state of a mirrored volume, or nil if there is no such volume.
func MirrorOf(store Getter, volume string) *storage.MirrorState {
	row, ok := store.Get(state.Key{Kind: KindVolumeState, Name: volume})
	if !ok {
		return nil
	}
	s, err := Decode[storage.VolumeState](row)
	if err != nil {
		return nil // the volume controller reports the error
	}
	return s.Mirror
}

// DataKeptUntil returns when the first of a release's snapshots expires. It returns the zero time if
// there are none, or if one is missing or is in a volume that its claim no longer uses. data may be nil.
func DataKeptUntil(store Getter, namespace string, data *release.Data) (until time.Time) {
	if len(data.In(storage.ClaimFailed))+len(data.In(storage.ClaimPending)) > 0 {
		return time.Time{}
	}
	until, isLost := directoriesKeptUntil(store, namespace, data)
	if isLost {
		return time.Time{}
	}

	for _, claim := range data.In(storage.ClaimSaved) {
		mirror := MirrorOf(store, claim.Volume)
		if mirror == nil || VolumeReplaced(store, namespace, claim) {
			return time.Time{}
		}
		snapshot := mirror.Snapshot(claim.Snapshot)
		if snapshot == nil || snapshot.Phase != storage.SnapshotReady {
			return time.Time{}
		}
		if until.IsZero() || snapshot.KeptUntil().Before(until) {
			until = snapshot.KeptUntil()
		}
	}
	return until
}

// VolumeReplaced reports whether a claim has received another volume since its snapshot was taken, as
// it does in a restore. The snapshot stays with the earlier volume.
func VolumeReplaced(store Getter, namespace string, saved storage.ReleaseClaim) bool {
	row, ok := store.Get(state.Key{Kind: KindPersistentVolumeClaim, Namespace: namespace, Name: saved.Claim})
	if !ok {
		return false
	}
	claim, err := Decode[corev1.PersistentVolumeClaim](row)
	return err == nil && claim.Spec.VolumeName != saved.Volume
}

// DataTarget returns the record of the revision to which an undo with data returns by default: the
// most recently replaced one that has not failed. It returns nil if there is none.
func (r *Rollout) DataTarget(h *release.History) *release.Release {
	return h.Newest(func(record *release.Release) bool {
		rev := r.Named(record.Revision)
		return rev != nil && rev.Status.Failure == nil
	})
}

// A DataWarning reports that a failed version may have changed data, and that the change remains.
type DataWarning struct {
	Text    string
	Command string // returns code and data together; empty if there is no snapshot
}

func newDataWarning(store Getter, cause string, h *release.History, target *release.Release) *DataWarning {
	w := &DataWarning{Text: "the data was not rolled back, and " + cause + " may have changed it"}
	if target == nil || DataKeptUntil(store, h.Namespace, target.Data).IsZero() {
		w.Text += "; there is no snapshot of the earlier data"
	} else {
		// The default target changes with the next release, and a notification may be read after that.
		w.Command = h.Command("undo", "--data", "--to-revision", strconv.FormatInt(target.Number, 10))
	}
	return w
}

// projectWarning is like newDataWarning for the newest release of a project. The last good release
// may have left its data long before, while a later one that did not succeed was running.
func projectWarning(store Getter, cause string, h *release.History) *DataWarning {
	target := h.DefaultTarget(true)
	w := newDataWarning(store, cause, h, target)
	if w.Command != "" && !DataIsOutdated(store, h, target) {
		return w
	}

	return newDataWarning(store, cause, h, h.Numbered(h.Head().Number-1))
}

// Advice returns the way back to the earlier data.
func (w *DataWarning) Advice() string {
	if w.Command == "" {
		return "if the data is damaged, restore a backup"
	}
	return `to return to the earlier code and data, run "` + w.Command + `", which sets aside all later writes`
}

// rolloutDelay is how long after the end of a release a revision may be created that belongs to it.
const rolloutDelay = 5 * time.Second

// RollbackWarning returns the warning for a Deployment that the leader has rolled back, or has left on a
// failed revision for the sake of its data. It returns nil if nothing can have written to a volume.
func RollbackWarning(store *state.Store, r *Rollout) (*DataWarning, error) {
	rolledBack := r.RollbackTarget != nil && r.RollbackTarget.By == ByRollback
	if !rolledBack && r.Hazard() == "" {
		return nil, nil
	}
	own, err := HistoryOf(store, r.Deployment)
	if err != nil {
		return nil, err
	}
	return revisionWarning(store, r.Deployment, r.Desired(), own, r.DataTarget(own))
}

// WorkloadWarning is like RollbackWarning for the other kinds with revisions. A StatefulSet needs no
// warning, because it is only rolled back if none of its containers has started.
func WorkloadWarning(store *state.Store, workload Object) (*DataWarning, error) {
	if _, ok := workload.(*appsv1.StatefulSet); ok {
		return nil, nil
	}
	target := kind.JSONAnnotation[RollbackTarget](workload, AnnotationRollbackTarget)
	rolledBack := target != nil && target.By == ByRollback
	progress := KindOf(workload).Progress
	keepsFailed := progress != nil && progress(workload, nil).Kept
	if !rolledBack && !keepsFailed {
		return nil, nil
	}

	var newest *Revision // that of the template
	for _, row := range store.List(KindRevision, workload.GetNamespace(), OwnerIndex(string(workload.GetUID()))) {
		rev, err := Decode[Revision](row)
		if err != nil {
			return nil, err
		}
		if newest == nil || rev.Spec.Number > newest.Spec.Number {
			newest = rev
		}
	}
	return revisionWarning(store, workload, newest, &release.History{}, nil)
}

// revisionWarning returns the warning for a workload's failed revision, which may be nil. target is
// the record in own that has the earlier data, or nil.
func revisionWarning(store *state.Store, workload Object, failed *Revision, own *release.History, target *release.Release) (*DataWarning, error) {
	if failed == nil || failed.Status.Failure == nil {
		return nil, nil
	}
	started := failed.Status.Failure.Pod != "" || failed.Status.Failure.Node == "" // not just a failed pull
	wrote := started && MountsOf(store, failed).Writable()

	namespace := workload.GetNamespace()
	project, err := ReadHistory(store, ProjectHistoryKey(namespace))
	if err != nil {
		return nil, err
	}
	head := project.Head()
	inRelease := head != nil && workload.GetLabels()[release.LabelProject] == namespace && !failed.Applied().Before(head.At) &&
		(head.Ended.IsZero() || failed.Applied().Before(head.Ended.Add(rolloutDelay)))
	switch {
	case inRelease && started && project.LastRunOf(head) != nil:
		return RunWarning(store, project), nil
	case inRelease && wrote:
		return projectWarning(store, project.Label(head.Number), project), nil
	case inRelease:
		return MigrationWarning(store, project)
	case !wrote:
		return nil, nil
	}
	return newDataWarning(store, own.Label(failed.Spec.Number), own, target), nil
}

// MigrationWarning returns the warning for a project whose newest release has failed. It returns nil
// unless the release has run a one-shot service while the project had data.
func MigrationWarning(store *state.Store, h *release.History) (*DataWarning, error) {
	head := h.Head()
	if head == nil || head.Origin != release.ByApply {
		return nil, nil
	}
	previous := h.Numbered(head.Number - 1)
	if previous == nil || previous.Data == nil {
		return nil, nil
	}
	hasClaims := len(previous.Data.Claims) > len(previous.Data.In(storage.ClaimEmpty))
	if !hasClaims && previous.Data.Directories == nil {
		return nil, nil
	}

	var services []string
	for _, row := range store.List(state.AllKinds, h.Namespace, LabelIndex(release.LabelComponent, release.ComponentOnce)) {
		meta, err := Meta(row)
		if err != nil {
			return nil, err
		}
		if created := meta.GetCreationTimestamp().Time; !created.Before(head.At) {
			services = append(services, meta.GetLabels()[release.LabelService])
		}
	}
	if len(services) == 0 {
		return nil, nil
	}

	slices.Sort(services)
	cause := "service " + strings.Join(slices.Compact(services), ", ") + " of " + h.Label(head.Number)
	return projectWarning(store, cause, h), nil
}

// RunWarning returns the warning for a project whose run has failed. It returns nil unless a new
// version has started that may have reached data. Many programs migrate their database when they start,
// and connect to it without declaring a dependency.
func RunWarning(store Getter, h *release.History) *DataWarning {
	run := h.LastRunOf(h.Head())
	if run == nil || run.IsUndo() || run.Previous == 0 {
		return nil
	}

	graph := depgraph.Graph{}
	for _, service := range h.Head().Services {
		graph[service.Name] = service.Needs
	}
	hasData := func(service string) bool {
		step := run.Step(service)
		return step != nil && len(step.Volumes) > 0
	}
	anyData := slices.ContainsFunc(slices.Collect(maps.Keys(graph)), hasData)

	// A service often names only its migration, and that names the database.
	usesData := func(e depgraph.Edge) bool {
		viaMigration := e.Condition == depgraph.Completed && slices.ContainsFunc(graph.Upstream(e.On), hasData)
		return viaMigration || hasData(e.On)
	}

	var writers []string
	for _, step := range run.Select((*release.Step).Written) {
		isNew := step.NewProgram || len(step.Files) > 0
		suspect := step.IsJob() || step.Problem != nil
		mayConnect := suspect && anyData
		reachesData := mayConnect || step.Migrated || hasData(step.Service) || slices.ContainsFunc(graph[step.Service], usesData)
		if isNew && reachesData {
			writers = append(writers, step.Service)
		}
	}
	if len(writers) == 0 {
		return nil
	}
	return projectWarning(store, "service "+strings.Join(writers, " or ")+" of "+h.Label(run.Number), h)
}
