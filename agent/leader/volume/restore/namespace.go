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
	users  []*claimUser
}

type claim struct {
	size  int64
	bound bool   // the claim names a volume, which may be missing
	node  string // node that has or is receiving its data, if any

	// At most one of these is set.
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

// A claimUser is a Pod that uses claims. The Pod may exist, or be one that a workload would create.
type claimUser struct {
	key    string // as in the scheduler's view
	owner  string // UID of its controller, if any
	labels map[string]string
	spec   *corev1.PodSpec
	claims []string
	placed bool // the Pod exists and has a node
}

func (u *claimUser) uses(claim string) bool { return slices.Contains(u.claims, claim) }

func readNamespace(store *state.Store, req *Request, running []*Request) (*namespace, error) {
	// Stored claims replace those of the request, and restores in progress replace both.
	ns := &namespace{name: req.Namespace, claims: map[string]claim{}}
	for name, size := range req.Claims {
		ns.claims[name] = claim{size: size}
	}
	if err := ns.readClaims(store); err != nil {
		return nil, err
	}
	for _, other := range running {
		if other.Namespace != ns.name {
			continue
		}
		for name, size := range other.Claims {
			ns.claims[name] = claim{size: size, node: other.Node, running: true}
		}
	}

	active, err := ns.readPods(store)
	if err != nil {
		return nil, err
	}
	if err := ns.readWorkloads(store, active); err != nil {
		return nil, err
	}
	return ns, nil
}

func (ns *namespace) readClaims(store *state.Store) error {
	for _, row := range store.List(object.KindPersistentVolumeClaim, ns.name, "") {
		pvc, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		entry := claim{
			size:  pvc.Spec.Resources.Requests.Storage().Value(),
			bound: pvc.Spec.VolumeName != "",
		}

		volumeKey := state.Key{Kind: object.KindPersistentVolume, Name: pvc.Spec.VolumeName}
		if volumeRow, exists := store.Get(volumeKey); exists {
			pv, err := object.Decode[corev1.PersistentVolume](volumeRow)
			if err != nil {
				return err
			}
			entry.node = storage.VolumeNode(pv)
			entry.since = pv.CreationTimestamp.Time
			// A volume that several nodes can access does not constrain the choice.
			entry.bound = entry.node != ""
		}
		ns.claims[pvc.Name] = entry
	}
	return nil
}

// activePods lists the unfinished Pods of a namespace, and their workloads.
type activePods struct {
	names     map[string]bool
	workloads map[workloadKey]bool
}

type workloadKey struct{ kind, name string }

// readPods adds a user for each unfinished Pod.
func (ns *namespace) readPods(store *state.Store) (activePods, error) {
	active := activePods{names: map[string]bool{}, workloads: map[workloadKey]bool{}}
	for _, row := range store.List(object.KindPod, ns.name, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return activePods{}, err
		}
		if core.PodFinished(pod) {
			continue
		}

		kind, workload := object.WorkloadOf(pod)
		active.names[pod.Name] = true
		active.workloads[workloadKey{kind: kind, name: workload}] = true

		user := &claimUser{
			key:    ns.name + "/" + pod.Name,
			labels: pod.Labels,
			spec:   &pod.Spec,
			placed: pod.Spec.NodeName != "",
		}
		if owner := object.BuiltinController(pod); owner != nil {
			user.owner = string(owner.UID)
		}
		ns.addUser(user)
	}
	return active, nil
}

// readWorkloads adds users for the Pods that workloads would create.
func (ns *namespace) readWorkloads(store *state.Store, active activePods) error {
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || kind.Name == object.KindPod || kind.Name == object.KindRevision {
			continue
		}

		for _, row := range store.List(kind.Name, ns.name, "") {
			workload, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if set, ok := workload.(*appsv1.StatefulSet); ok {
				ns.addStatefulSet(set, active)
				continue
			}

			// Its Pods or its own controller already stand for such a workload.
			hasPods := active.workloads[workloadKey{kind: kind.Name, name: workload.GetName()}]
			if hasPods || object.BuiltinController(workload) != nil {
				continue
			}
			if job, ok := workload.(*batchv1.Job); ok && job.Status.CompletionTime != nil {
				continue
			}

			template := kind.PodTemplate(workload)
			ns.addUser(&claimUser{
				key:    row.Key.String(),
				owner:  row.UID,
				labels: template.Meta.Labels,
				spec:   template.Spec,
			})
		}
	}
	return nil
}

// addStatefulSet adds a user for each ordinal that has a claim but no Pod.
func (ns *namespace) addStatefulSet(set *appsv1.StatefulSet, active activePods) {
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
		ns.addTemplateClaims(set, pod)
		if active.names[pod] {
			continue
		}

		ns.addUser(&claimUser{
			key:    ns.name + "/" + pod,
			owner:  string(set.UID),
			labels: set.Spec.Template.Labels,
			spec:   apps.WithClaims(set, &set.Spec.Template.Spec, pod),
		})
	}
}

// addTemplateClaims adds the claims that a StatefulSet would create for a Pod.
func (ns *namespace) addTemplateClaims(set *appsv1.StatefulSet, pod string) {
	for i := range set.Spec.VolumeClaimTemplates {
		template := &set.Spec.VolumeClaimTemplates[i]
		name := apps.ClaimName(template.Name, pod)

		entry := ns.claims[name]
		entry.size = cmp.Or(entry.size, template.Spec.Resources.Requests.Storage().Value())
		ns.claims[name] = entry
	}
}

// addUser fills in a user's claims, and adds the user if it has any.
func (ns *namespace) addUser(user *claimUser) {
	user.claims = podspec.Claims(user.spec)
	if len(user.claims) > 0 {
		ns.users = append(ns.users, user)
	}
}

// group returns the users that must share a node with the given claims, and the other claims of
// those users.
func (ns *namespace) group(claims map[string]int64) (users []*claimUser, related []string) {
	// A breadth-first search: reached grows during the loop.
	reached := slices.Sorted(maps.Keys(claims))
	for i := 0; i < len(reached); i++ {
		for _, user := range ns.users {
			if !user.uses(reached[i]) || slices.Contains(users, user) {
				continue
			}

			users = append(users, user)
			for _, name := range user.claims {
				if !slices.Contains(reached, name) {
					reached = append(reached, name)
					related = append(related, name)
				}
			}
		}
	}

	slices.Sort(related)
	return users, related
}

// possiblyRelated returns the claims that a future workload might use together with the given
// claims. These are the claims that have no user and whose names end in the same StatefulSet
// ordinal, or likewise in no ordinal.
func (ns *namespace) possiblyRelated(claims map[string]int64) []string {
	ordinals := map[string]bool{}
	for name := range claims {
		ordinals[ordinalOf(name)] = true
	}

	var related []string
	for name := range ns.claims {
		used := slices.ContainsFunc(ns.users, func(user *claimUser) bool { return user.uses(name) })
		if !used && ordinals[ordinalOf(name)] {
			related = append(related, name)
		}
	}
	return related
}

// ordinalOf returns the number after the last hyphen of a name, or "".
func ordinalOf(name string) string {
	if prefix := strings.TrimRight(name, "0123456789"); strings.HasSuffix(prefix, "-") {
		return name[len(prefix):]
	}
	return ""
}
