// Package projectnetworks maintains the status of ProjectNetworks: the addresses of services in their
// subnets, and the Pods that nodes must admit from each other.
package projectnetworks

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// upgradeInterval is the time between checks of the stored format during an upgrade.
	upgradeInterval = 5 * time.Second
	// maxWrites limits the records in one transaction.
	maxWrites = 64
)

// A record is a stored ProjectNetwork.
type record struct {
	*projectnetwork.ProjectNetwork
	version uint64
}

// A keeper reconciles all projects at once, because they share subnets. The cache's lock guards its maps.
type keeper struct {
	*controller.Term
	queue   *reconcile.Queue[state.Key]
	records map[string]record // by namespace
	docker  map[string]*projectnetwork.DockerNetwork
	pods    map[string]*cache.Pod // the members, by UID
}

// New returns the controller.
func New(t *controller.Term) *controller.Controller {
	k := &keeper{Term: t, queue: controller.NewQueue()}
	k.clear()
	return &controller.Controller{
		Name: "project networks", Queue: k.queue, Reconcile: k.reconcile, Resync: controller.ResyncEvery,
		Watches: cache.Watches{
			OnReset: k.clear, OnPod: k.podChanged, OnNode: k.nodeChanged,
			OnRow: []cache.RowWatch{{Kind: object.KindProjectNetwork, Put: k.recordChanged}, {Kind: object.KindDockerNetwork, Put: k.dockerChanged}},
		},
	}
}

func (k *keeper) clear() {
	k.records = map[string]record{}
	k.docker = map[string]*projectnetwork.DockerNetwork{}
	k.pods = map[string]*cache.Pod{}
}

func isMember(p *cache.Pod) bool {
	return p != nil && p.Networks != "" && release.InProject(p.Key.Namespace, p.Labels) && !p.Finished()
}

func (k *keeper) podChanged(old, cur *cache.Pod) {
	was, is := isMember(old), isMember(cur)
	if was {
		delete(k.pods, old.Uid)
	}
	if is {
		k.pods[cur.Uid] = cur
	}

	moved := was && is && (old.Addr != cur.Addr || old.Networks != cur.Networks || serviceOf(old) != serviceOf(cur))
	if was != is || moved {
		k.queue.Add(controller.Everything)
	}
}

func serviceOf(p *cache.Pod) string { return p.Labels["app"] }

func (k *keeper) nodeChanged(old, cur *cache.Node) {
	if old == nil || cur == nil {
		k.queue.Add(controller.Everything)
	}
}

func (k *keeper) recordChanged(key state.Key, row *state.Row) error {
	k.queue.Add(controller.Everything)
	if row == nil {
		delete(k.records, key.Namespace)
		return nil
	}

	p, err := object.Decode[projectnetwork.ProjectNetwork](row)
	if err == nil {
		k.records[key.Namespace] = record{p, row.Version}
	}
	return err
}

func (k *keeper) dockerChanged(key state.Key, row *state.Row) error {
	k.queue.Add(controller.Everything)
	if row == nil {
		delete(k.docker, key.Name)
		return nil
	}

	d, err := object.Decode[projectnetwork.DockerNetwork](row)
	if err == nil {
		k.docker[key.Name] = d
	}
	return err
}

func (k *keeper) reconcile(ctx context.Context, _ state.Key) error {
	if k.Format() < projectnetwork.Format {
		return reconcile.After(upgradeInterval)
	}

	var ops []*logv1.Op
	for _, r := range k.outdated() {
		if len(ops) >= maxWrites { // the change of these records queues the rest
			break
		}
		op, err := object.Put(r.ProjectNetwork, r.version)
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}

	_, err := k.Commit(ctx, ops)
	return err
}

// outdated returns the new state of the records that must be written.
func (k *keeper) outdated() []record {
	k.Cache.Lock()
	defer k.Cache.Unlock()

	members := k.members()
	var projects []*projectnetwork.ProjectNetwork
	for _, namespace := range slices.Sorted(maps.Keys(k.records)) {
		projects = append(projects, k.records[namespace].ProjectNetwork)
	}
	addresses := allocate(projects, slices.Collect(maps.Values(k.docker)), members, k.isCopy)

	var out []record
	for _, p := range projects {
		next := *p
		next.Status.Addresses = addresses[p.Namespace]
		next.Status.Members = nil
		if len(k.Cache.Nodes) > 1 {
			next.Status.Members = withPods(members[p.Namespace])
		}

		unchanged := slices.Equal(next.Status.Addresses, p.Status.Addresses) && slices.EqualFunc(next.Status.Members, p.Status.Members, sameMember)
		if !unchanged {
			out = append(out, record{&next, k.records[p.Namespace].version})
		}
	}
	return append(out, k.missing()...)
}

// members groups the Pods of each namespace. A group whose Pods have no addresses yet is empty.
func (k *keeper) members() map[string][]composenet.Member {
	type group struct{ namespace, service, networks string }
	groups := map[group][]netip.Addr{}
	for _, p := range k.pods {
		g := group{p.Key.Namespace, serviceOf(p), p.Networks}
		addrs := groups[g]
		if p.Reachable() && k.Ranges.Pods().Contains(p.Addr) {
			addrs = append(addrs, p.Addr)
		}
		groups[g] = addrs
	}

	out := map[string][]composenet.Member{}
	byName := func(a, b group) int {
		return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.networks, b.networks))
	}
	for _, g := range slices.SortedFunc(maps.Keys(groups), byName) {
		slices.SortFunc(groups[g], netip.Addr.Compare)
		out[g.namespace] = append(out[g.namespace], composenet.Member{Service: g.service, Networks: podspec.SplitList(g.networks), Pods: groups[g]})
	}
	return out
}

func withPods(members []composenet.Member) []composenet.Member {
	return slices.DeleteFunc(members, func(m composenet.Member) bool { return len(m.Pods) == 0 })
}

func sameMember(a, b composenet.Member) bool {
	return a.Service == b.Service && slices.Equal(a.Networks, b.Networks) && slices.Equal(a.Pods, b.Pods)
}

func (k *keeper) isCopy(namespace string) bool {
	_, exists := k.Store.Get(object.ProjectCopyKey(namespace))
	return exists
}

// missing returns records for the projects that have none. They isolate nothing, but let the nodes note
// what isolation would refuse.
func (k *keeper) missing() []record {
	namespaces := map[string]bool{}
	for _, p := range k.pods {
		if _, exists := k.records[p.Key.Namespace]; !exists && !p.Deleting {
			namespaces[p.Key.Namespace] = true
		}
	}

	var out []record
	for _, namespace := range slices.Sorted(maps.Keys(namespaces)) {
		out = append(out, record{ProjectNetwork: &projectnetwork.ProjectNetwork{ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: composenet.ProjectName, UID: types.UID(k.UID()), Generation: 1, CreationTimestamp: controller.Stamp(k.Now()),
		}}})
	}
	return out
}
