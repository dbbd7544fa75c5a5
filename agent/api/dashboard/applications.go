package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// applicationKinds lists the kinds that run containers. An application is an object of one of these
// kinds that no other such object controls.
var applicationKinds = func() (names []string) {
	for name, k := range object.KindsByName {
		if k.PodTemplate != nil && name != object.KindRevision {
			names = append(names, name)
		}
	}
	return names
}()

// An application is a workload with its Pods.
type application struct {
	state.Key
	State    string
	Tone     tone
	Ready    int
	Desired  int
	Images   []string
	Revision int64 // 0 if the kind has no revisions
	Changed  time.Time
	URLs     []address
	Usage    *usage // nil if unknown

	obj          object.Object
	pods         []*corev1.Pod
	containers   []string // the default for commands first
	hash         string   // the template hash of the current revision
	revisionName string   // of the current revision
}

// objectLink returns the URL of an object's page, or "" if its kind has none. The kind may have any
// of the names that the CLI accepts.
func objectLink(kindName, namespace, name string) string {
	switch kind, _ := object.Lookup(kindName); {
	case kind.Name == object.KindNode:
		return link("node", "name", name)
	case slices.Contains(applicationKinds, kind.Name):
		return link("app", "ns", namespace, "kind", strings.ToLower(kind.Name), "name", name)
	case kind.Name == "" && object.IsCustom(kindName):
		return link("resource", "ns", namespace, "kind", kindName, "name", name)
	}
	return ""
}

func (a *application) Link() string { return objectLink(a.Kind, a.Namespace, a.Name) }

// Ref returns the arguments that name the application in a command.
func (a *application) Ref() string {
	kind := strings.ToLower(a.Kind)
	if a.Kind == object.KindDeployment {
		kind = "deploy"
	}
	return kind + "/" + a.Name + namespaceFlag(a.Namespace)
}

// namespaceFlag also names the default namespace, because the user's context may select another.
func namespaceFlag(namespace string) string { return " -n " + namespace }

// HelmRelease returns the name of the Helm release that the application belongs to, if any.
func (a *application) HelmRelease() string {
	return a.obj.GetAnnotations()["meta.helm.sh/release-name"]
}

// Version returns the name and tag of the default container's image.
func (a *application) Version() string {
	if len(a.Images) == 0 {
		return ""
	}
	return shortImage(a.Images[0])
}

// shortImage returns the name and the tag of an image.
func shortImage(reference string) string {
	image, digest, pinned := strings.Cut(reference[strings.LastIndex(reference, "/")+1:], "@sha256:")
	if pinned && !strings.Contains(image, ":") {
		return image + "@" + digest[:min(len(digest), 8)]
	}
	return image
}

// podsByWorkload groups the Pods that the caller may list by the workloads that control them. The
// Pods of a CronJob appear under the CronJob and under their Job, and every Pod under its own key.
func (s *server) podsByWorkload(ctx context.Context, namespace string) (map[state.Key][]*corev1.Pod, error) {
	pods, err := decodeAll[*corev1.Pod](s.rows(ctx, object.KindPod, namespace))
	if err != nil {
		return nil, err
	}
	out := map[state.Key][]*corev1.Pod{}
	for _, pod := range pods {
		out[state.Key{Kind: object.KindPod, Namespace: pod.Namespace, Name: pod.Name}] = []*corev1.Pod{pod}
		if kind, name := object.WorkloadOf(pod); kind != "" {
			key := state.Key{Kind: kind, Namespace: pod.Namespace, Name: name}
			out[key] = append(out[key], pod)
		}
	}
	for _, name := range applicationKinds {
		if object.KindsByName[name].Ended == nil || name == object.KindPod {
			continue
		}
		runs, err := decodeAll[object.Object](s.rows(ctx, name, namespace))
		if err != nil {
			return nil, err
		}
		for _, run := range runs {
			if owner, ok := controllerOf(run); ok {
				out[owner] = append(out[owner], out[object.KeyOf(run)]...)
			}
		}
	}
	return out, nil
}

// controllerOf returns the workload that controls obj, if there is one.
func controllerOf(obj object.Object) (state.Key, bool) {
	key := state.Key{Namespace: obj.GetNamespace()}
	if pod, ok := obj.(*corev1.Pod); ok {
		key.Kind, key.Name = object.WorkloadOf(pod)
	} else if owner := metav1.GetControllerOfNoCopy(obj); owner != nil {
		key.Kind = owner.Kind
		key.Name = owner.Name
	}
	return key, slices.Contains(applicationKinds, key.Kind)
}

// applications returns the applications that the caller may list, those with problems first.
func (s *server) applications(ctx context.Context, namespace string) ([]*application, error) {
	var objects []object.Object
	for _, kind := range applicationKinds {
		all, err := decodeAll[object.Object](s.rows(ctx, kind, namespace))
		if err != nil {
			return nil, err
		}
		objects = append(objects, slices.DeleteFunc(all, func(obj object.Object) bool {
			_, controlled := controllerOf(obj)
			return controlled
		})...)
	}
	out, err := s.describeApplications(ctx, namespace, objects)
	slices.SortFunc(out, func(a, b *application) int {
		return cmp.Or(cmp.Compare(b.Tone.rank(), a.Tone.rank()), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})
	return out, err
}

// describeApplications summarizes workloads that the caller is authorized to read.
func (s *server) describeApplications(ctx context.Context, namespace string, objects []object.Object) ([]*application, error) {
	pods, err := s.podsByWorkload(ctx, namespace)
	if err != nil {
		return nil, err
	}
	routes, err := s.routes(ctx, namespace)
	if err != nil {
		return nil, err
	}
	revisions, err := s.revisionsByOwner(namespace)
	if err != nil {
		return nil, err
	}
	out := make([]*application, len(objects))
	silent := s.silentNodes()
	for i, obj := range objects {
		kind := object.KindOf(obj)
		a := &application{Key: state.Key{Kind: kind.Name, Namespace: obj.GetNamespace(), Name: obj.GetName()}, Changed: obj.GetCreationTimestamp().Time, obj: obj}
		a.pods = pods[a.Key]
		template := kind.PodTemplate(obj)
		a.URLs = routes.to(a.Namespace, template.Meta.Labels)

		spec := template.Spec
		rev, restored := currentRevision(obj, revisions[obj.GetUID()])
		if restored {
			spec = &rev.Spec.Template.Spec
		}
		if rev != nil {
			a.Revision = rev.Spec.Number
			a.Changed = revisions[obj.GetUID()][0].Applied()
			a.hash = rev.Labels[core.LabelTemplateHash]
			a.revisionName = rev.Name
		}

		for _, c := range object.MainContainers(a.Namespace, template.Meta.Labels, spec) {
			a.containers = append(a.containers, c.Name)
			if !slices.Contains(a.Images, c.Image) {
				a.Images = append(a.Images, c.Image)
			}
		}
		a.assess(silent)
		out[i] = a
	}
	return out, nil
}

// revisionsByOwner returns the Revisions of each workload, newest first. As for "skein rollout history",
// the permission to read a workload covers its revisions.
func (s *server) revisionsByOwner(namespace string) (map[types.UID][]*object.Revision, error) {
	revisions, err := decodeAll[*object.Revision](s.store().List(object.KindRevision, namespace, ""))
	slices.SortFunc(revisions, func(a, b *object.Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })

	out := map[types.UID][]*object.Revision{}
	for _, rev := range revisions {
		if owner := metav1.GetControllerOfNoCopy(rev); owner != nil {
			out[owner.UID] = append(out[owner.UID], rev)
		}
	}
	return out, err
}

// currentRevision returns the revision that a workload runs or rolls out, or nil. restored is true if a
// rollback or an undo has chosen it instead of the one that matches the template.
func currentRevision(workload object.Object, newestFirst []*object.Revision) (_ *object.Revision, restored bool) {
	if len(newestFirst) == 0 {
		return nil, false
	}

	target := kind.JSONAnnotation[object.RollbackTarget](workload, object.AnnotationRollbackTarget)
	for _, rev := range newestFirst {
		if target != nil && rev.Name == target.Revision {
			return rev, true
		}
	}
	return newestFirst[0], false
}

// assess sets the state and the Pod counts. It uses the health checks of "skein status".
func (a *application) assess(silent map[string]bool) {
	kind := object.KindOf(a.obj)
	unhealthy := false
	if kind.Health != nil {
		health := kind.Health(a.obj, func() []*corev1.Pod { return a.pods })
		a.Desired = health.Desired
		unhealthy = len(health.Problems) > 0
	}
	unknown := false
	for _, pod := range a.pods {
		if silent[pod.Spec.NodeName] && !core.PodFinished(pod) {
			unknown = true
		} else if core.PodReady(pod) && a.Ready < a.Desired {
			a.Ready++
		}
	}
	a.State, a.Tone = a.phase()
	switch {
	case unknown && a.Tone != bad:
		a.State = "Unknown"
		a.Tone = warning
	case !unhealthy, a.Tone == bad, a.Tone == warning:
	case a.Desired == 0:
		a.State = "Failing"
		a.Tone = bad
	case a.Ready == 0:
		a.State = "Down"
		a.Tone = bad
	case a.Tone != busy:
		a.State = "Degraded"
		a.Tone = warning
	}
}

// deploymentStates maps the states that "skein get" prints for a Deployment to tones.
var deploymentStates = map[string]tone{
	"Updating": busy, "Canary": busy, "Paused": neutral, "Sleeping": neutral,
	"RollingBack": warning, "RolledBack": warning, "Stuck": bad, "Failed": bad,
}

// phase returns the state of the application, regardless of its health.
func (a *application) phase() (string, tone) {
	if _, isPod := a.obj.(*corev1.Pod); !isPod && a.obj.GetDeletionTimestamp() != nil {
		return "Terminating", neutral
	}
	switch obj := a.obj.(type) {
	case *corev1.Pod:
		return core.PodStatus(obj), podTone(obj)
	case *appsv1.Deployment:
		// A Deployment is also "Updating" while it replaces a lost Pod, which is not a rollout.
		current := obj.Status.ObservedGeneration >= obj.Generation && obj.Status.UpdatedReplicas == obj.Status.Replicas
		if name := apps.State(obj); deploymentStates[name] != "" && (name != "Updating" || !current) {
			return name, deploymentStates[name]
		}
	case *appsv1.StatefulSet:
		if obj.Status.UpdatedReplicas < obj.Status.Replicas {
			return "Updating", busy
		}
	}
	switch k := object.KindOf(a.obj); {
	case k.Ended != nil && k.Ended(a.obj) && k.Progress(a.obj, a.pods).Done:
		return "Complete", neutral
	case k.Ended != nil && k.Ended(a.obj):
		return "Failed", bad
	case k.Suspend != nil && *k.Suspend(a.obj) != nil && **k.Suspend(a.obj):
		return "Suspended", neutral
	case k.Ended != nil:
		return "Running", busy
	case k.Runs != nil:
		return "Scheduled", good
	case k.Progress != nil && slices.ContainsFunc(a.pods, a.hasOldRevision) && !k.Progress(a.obj, a.pods).Done:
		return "Updating", busy
	case a.Desired == 0:
		return "Stopped", neutral
	case a.Ready < a.Desired:
		return "Starting", neutral
	}
	return "Healthy", good
}

// hasOldRevision reports whether a Pod names a revision other than the current one.
func (a *application) hasOldRevision(pod *corev1.Pod) bool {
	name := pod.Labels[appsv1.ControllerRevisionHashLabelKey]
	return name != "" && a.revisionName != "" && name != a.revisionName
}
