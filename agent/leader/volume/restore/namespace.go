package restore

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A namespace holds the claims of one namespace and their users.
type namespace struct {
	name   string
	claims map[string]claim // including those that a restore or a StatefulSet will create
	users  []*user
}

type claim struct {
	size    int64
	bound   bool      // the claim names a volume, which may be missing
	node    string    // node that has or is receiving its data, if any
	running bool      // a restore is in progress
	since   time.Time // when its volume was created
}

// compareAge orders claims by when their data arrived, oldest first.
func (c claim) compareAge(other claim) int {
	switch {
	case c.running == other.running:
		return c.since.Compare(other.since)
	case c.running:
		return 1
	}
	return -1
}

// A user is a Pod that uses claims. The Pod may exist, or be one that a workload would create.
type user struct {
	key    string // as in the scheduler's view
	owner  string
	labels map[string]string
	spec   *corev1.PodSpec
	claims []string
	placed bool // the Pod exists and has a node
}

func readNamespace(store *state.Store, req *Request, running []*Request) (*namespace, error) {
	ns := &namespace{name: req.Namespace, claims: map[string]claim{}}
	for name, size := range req.Claims {
		ns.claims[name] = claim{size: size}
	}
	if err := ns.readClaims(store); err != nil {
		return nil, err
	}
	for _, other := range running {
		for name, size := range other.Claims {
			if other.Namespace == ns.name {
				ns.claims[name] = claim{size: size, node: other.Node, running: true}
			}
		}
	}
	return ns, ns.readUsers(store)
}

func (ns *namespace) readClaims(store *state.Store) error {
	for _, row := range store.List(object.KindPersistentVolumeClaim, ns.name, "") {
		pvc, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		c := claim{size: pvc.Spec.Resources.Requests.Storage().Value(), bound: pvc.Spec.VolumeName != ""}
		if row, ok := store.Get(state.Key{Kind: object.KindPersistentVolume, Name: pvc.Spec.VolumeName}); ok {
			pv, err := object.Decode[corev1.PersistentVolume](row)
			if err != nil {
				return err
			}
			c.node = storage.VolumeNode(pv)
			c.since = pv.CreationTimestamp.Time
			c.bound = c.node != "" // a volume that several nodes can access does not constrain the choice
		}
		ns.claims[pvc.Name] = c
	}
	return nil
}

func (ns *namespace) readUsers(store *state.Store) error {
	pods := map[string]bool{}
	active := map[[2]string]bool{}
	for _, row := range store.List(object.KindPod, ns.name, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if core.PodFinished(pod) {
			continue
		}
		kind, workload := object.WorkloadOf(pod)
		pods[pod.Name] = true
		active[[2]string{kind, workload}] = true
		u := &user{key: ns.name + "/" + pod.Name, labels: pod.Labels, spec: &pod.Spec, placed: pod.Spec.NodeName != ""}
		if owner := object.BuiltinController(pod); owner != nil {
			u.owner = string(owner.UID)
		}
		ns.addUser(u)
	}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || kind.Name == object.KindPod || kind.Name == object.KindRevision {
			continue
		}
		for _, row := range store.List(kind.Name, ns.name, "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if set, ok := obj.(*appsv1.StatefulSet); ok {
				ns.addStatefulSet(set, pods)
				continue
			}
			job, isJob := obj.(*batchv1.Job)
			if active[[2]string{kind.Name, obj.GetName()}] || object.BuiltinController(obj) != nil || isJob && job.Status.CompletionTime != nil {
				continue
			}
			template := kind.PodTemplate(obj)
			ns.addUser(&user{key: row.Key.String(), owner: row.UID, labels: template.Meta.Labels, spec: template.Spec})
		}
	}
	return nil
}

// addStatefulSet adds a user for each ordinal that has a claim but no Pod.
func (ns *namespace) addStatefulSet(set *appsv1.StatefulSet, pods map[string]bool) {
	ordinals := map[int]bool{}
	for name := range ns.claims {
		if ordinal, ok := apps.OrdinalOfClaim(set, name); ok {
			ordinals[ordinal] = true
		}
	}
	if len(ordinals) == 0 {
		ordinals[0] = true // the Pod template may refer to claims directly
	}
	for _, ordinal := range slices.Sorted(maps.Keys(ordinals)) {
		pod := set.Name + "-" + strconv.Itoa(ordinal)
		for i := range set.Spec.VolumeClaimTemplates {
			template := &set.Spec.VolumeClaimTemplates[i]
			c := ns.claims[apps.ClaimName(template.Name, pod)]
			c.size = cmp.Or(c.size, template.Spec.Resources.Requests.Storage().Value())
			ns.claims[apps.ClaimName(template.Name, pod)] = c
		}
		if !pods[pod] {
			ns.addUser(&user{key: ns.name + "/" + pod, owner: string(set.UID), labels: set.Spec.Template.Labels, spec: apps.WithClaims(set, &set.Spec.Template.Spec, pod)})
		}
	}
}

func (ns *namespace) addUser(u *user) {
	u.claims = podspec.Claims(u.spec)
	if len(u.claims) > 0 {
		ns.users = append(ns.users, u)
	}
}

// group returns the users that must share a node with the given claims, and the other claims of
// those users.
func (ns *namespace) group(claims map[string]int64) (users []*user, related []string) {
	queue := slices.Sorted(maps.Keys(claims))
	for i := 0; i < len(queue); i++ {
		for _, u := range ns.users {
			if !slices.Contains(u.claims, queue[i]) || slices.Contains(users, u) {
				continue
			}
			users = append(users, u)
			for _, name := range u.claims {
				if !slices.Contains(queue, name) {
					queue = append(queue, name)
				}
			}
		}
	}
	return users, slices.Sorted(slices.Values(queue[len(claims):]))
}

// possiblyRelated returns the claims that a future workload might use together with the given
// claims. These are the claims that have no user and whose names end in the same StatefulSet
// ordinal, or likewise in no ordinal.
func (ns *namespace) possiblyRelated(claims map[string]int64) (out []string) {
	ordinals := map[string]bool{}
	for name := range claims {
		ordinals[ordinalOf(name)] = true
	}
	for name := range ns.claims {
		used := slices.ContainsFunc(ns.users, func(u *user) bool { return slices.Contains(u.claims, name) })
		if !used && ordinals[ordinalOf(name)] {
			out = append(out, name)
		}
	}
	return out
}

// ordinalOf returns the number after the last hyphen of a name, or "".
func ordinalOf(name string) string {
	if prefix := strings.TrimRight(name, "0123456789"); strings.HasSuffix(prefix, "-") {
		return name[len(prefix):]
	}
	return ""
}
