package agenttest

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// stateful is a StatefulSet whose Pods have two claims each, while people scale it, roll out
// versions and delete Pods.
const (
	stateful     = "stateful"
	statefulRest = 3 // replicas in the end
)

func (c *Cluster) statefulManifest(replicas, version int, good bool) []byte {
	manifest := string(deployment(stateful, replicas, version))
	manifest = strings.Replace(manifest, "kind: Deployment", "kind: StatefulSet", 1)
	if !good {
		manifest = strings.Replace(manifest, "        image:", "        command: ["+crashing+"]\n        image:", 1)
	}
	onLoss := "wait"
	if c.itself {
		onLoss = fmt.Sprintf("copy-after=%s", goneAfter)
	}
	annotations := "skein.dev/on-node-loss: " + onLoss + ", " + backupAnnotations
	return []byte(manifest + `        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]
  volumeClaimTemplates:
  - metadata: {name: data, annotations: {` + annotations + `}}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - metadata: {name: wal, annotations: {` + annotations + `}}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`)
}

// askForStateful applies the StatefulSet and the Secret for its backups.
func (c *Cluster) askForStateful(version int) {
	manifest := slices.Concat(c.bucket.secret(), []byte("---\n"), c.statefulManifest(statefulRest, version, true))
	c.eventually(time.Minute, "a StatefulSet is asked for", func() string {
		p := c.person(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callPatience)
		defer cancel()
		return text(errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest, Force: true})))
	})
}

// tend changes the StatefulSet.
func (u *users) tend(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		replicas, version := random.IntN(statefulRest+1), 1+random.IntN(3)
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			var err error
			var what string
			switch random.IntN(12) {
			case 0:
				good := random.IntN(3) > 0
				what = fmt.Sprintf("applied %d of v%d, good: %t", replicas, version, good)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: u.cluster.statefulManifest(replicas, version, good), Force: true})
			case 1, 2:
				what = fmt.Sprintf("scaled to %d", replicas)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "statefulset", Name: stateful}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas),
				})
			case 3:
				what = "deleted a pod"
				err = u.deleteOne(ctx, p, random, stateful)
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %s: %v", number, stateful, what, err)
		})
	}
}

// A mount is the volume that a Pod has mounted last, and where.
type mount struct {
	machine, volume string
	generation      int64
}

// volumes are a machine's, for one agent. They note what Pods mount.
type volumes struct {
	*volumetest.Folders
	replicator *volumetest.Replicator
	life       *life
}

func newVolumes(l *life) *volumes {
	have := l.machine.volumes
	return &volumes{have, &volumetest.Replicator{Folders: have, Alive: l.enter}, l}
}

func (v *volumes) Replicas() agent.Replicas {
	return checkedReplicas{v.replicator, v.life.machine.cluster}
}

// checkedReplicas checks every replica of a group when it is made. Few are ever used by a failover.
type checkedReplicas struct {
	*volumetest.Replicator
	cluster *Cluster
}

func (r checkedReplicas) Send(ctx context.Context, conns []io.ReadWriteCloser, g replication.Group) ([]replication.Report, error) {
	reports, err := r.Replicator.Send(ctx, conns, g)
	for _, report := range reports {
		if a, b := reports[0].Copy, report.Copy; err == nil && a.Bytes != b.Bytes {
			r.cluster.fail("the replicas of %s and %s are from different times: they have %d and %d bytes", a.ID, b.ID, a.Bytes, b.Bytes)
		}
	}
	return reports, err
}

func (v *volumes) Moved(id string, generation int64, at time.Time) error {
	if err := v.life.enter(); err != nil {
		return err
	}
	return v.Folders.Moved(id, generation, at)
}

func (v *volumes) Adopt(ctx context.Context, id string, generation int64, aside string) error {
	if err := v.life.enter(); err != nil {
		return err
	}
	return v.Folders.Adopt(ctx, id, generation, aside)
}

func (v *volumes) Yield(ctx context.Context, id string, generation int64) error {
	if err := v.life.enter(); err != nil {
		return err
	}
	return v.Folders.Yield(ctx, id, generation)
}

func (v *volumes) Persistent(ctx context.Context, pod, container string, number int, p volume.Persistent, sub string) (string, error) {
	if err := v.life.enter(); err != nil {
		return "", err
	}
	machine := v.life.machine
	p.New = p.New || machine.real // what another build left is there
	dir, err := v.Folders.Persistent(ctx, pod, container, number, p, sub)
	if err == nil {
		c := machine.cluster
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.mounts == nil {
			c.mounts = map[string]mount{}
		}
		c.mounts[pod] = mount{machine.Name, p.ID, p.Generation}
		c.trace.add("DATA", "%s: pod %s has volume %s of generation %d", machine.Name, pod, p.ID, p.Generation)
	}
	return dir, err
}

// dataStays returns a check that of each ordinal one Pod acts at a time, where its data is, and that
// none gets another volume. Only a higher generation moves the data.
func dataStays() check {
	homes := map[string]mount{} // by Pod
	return func(c *Cluster) {
		acts := map[string]string{}
		for _, m := range c.machines {
			for _, s := range m.running() {
				spec, _ := m.driver.Spec(s.ID)
				name := spec.Sandbox.Name
				if !strings.HasPrefix(name, stateful+"-") {
					continue
				}
				if other := acts[name]; other != "" && other != s.ID.Pod {
					c.fail("two Pods of the name %s act, one of them on %s", name, m.Name)
				}
				acts[name] = s.ID.Pod
				c.mu.Lock()
				has := c.mounts[s.ID.Pod]
				c.mu.Unlock()
				switch home := homes[name]; {
				case home == has:
				case home.volume == "" || has.volume == home.volume && has.generation > home.generation:
					homes[name] = has
				default:
					c.fail("%s acts with %+v, and its data is %+v", name, has, home)
				}
			}
		}
	}
}

// statefulSettled says "" once every StatefulSet has its Pods, as its template asks for.
func statefulSettled(store *state.Store, have map[string]int) string {
	for _, s := range decoded[appsv1.StatefulSet](store, object.KindStatefulSet) {
		want := *s.Spec.Replicas
		if got := []int32{int32(have[s.Name]), s.Status.ReadyReplicas, s.Status.UpdatedReplicas}; !slices.Equal(got, []int32{want, want, want}) {
			return fmt.Sprintf("statefulset %s has, ready and updated, %v of %d", s.Name, got, want)
		}
	}
	return ""
}
